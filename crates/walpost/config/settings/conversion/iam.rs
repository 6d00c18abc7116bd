//! Validates `source.aws_iam` and `source.google_iam`, and makes each connection log in with a valid token.

use std::sync::Arc;

use walpost_aws::rds::{self, Login};
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_google::Service;
use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::connection::password::token::{Cloud, TokenRequest, with_tokens};
use walpost_postgres::client::connection::{Host, TlsMode};

use super::Conversion;
use crate::config::problems::{conflict, missing_key};
use crate::config::raw;

impl Conversion<'_> {
    pub(super) fn iam_login(
        &mut self,
        source: &raw::Source,
        connection: ConnectionSettings,
    ) -> Option<ConnectionSettings> {
        match (source.aws_iam.value, source.google_iam.value) {
            (false, false) => Some(connection),
            (true, false) => self.aws_login(source, connection),
            (false, true) => self.google_login(source, connection),
            (true, true) => {
                self.error(&source.google_iam, conflict("source.aws_iam is also set").hint("keep only one of them"));
                None
            }
        }
    }

    fn aws_login(&mut self, source: &raw::Source, connection: ConnectionSettings) -> Option<ConnectionSettings> {
        let configured = source.aws_region.value.as_ref().map(|region| region.value.clone());
        let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"].map(|name| self.env.variable(name));
        let fallback = variables.into_iter().flatten().find(|region| !region.is_empty());
        let regions = Regions { configured, fallback };
        if let Some(reason) = obstacle(source, &connection).or_else(|| missing_region(&connection, &regions)) {
            self.error(&source.aws_iam, reason);
            return None;
        }
        let Some(signer) = rds::signer() else {
            let reason =
                "this build has no IAM login; use a package or the image, or build walpost with --features rds-iam";
            self.error(&source.aws_iam, reason);
            return None;
        };
        Some(with_tokens(
            connection,
            Cloud::Aws,
            format!("IAM in {regions:?}"),
            move |TokenRequest { host, port, user, timeout }| {
                let region = regions.of(&host).unwrap_or_default().to_owned();
                let token = signer(Login { host, port, user, region, timeout });
                Box::pin(async move { token.await.map_err(Reason::from) })
            },
        ))
    }

    fn google_login(&mut self, source: &raw::Source, connection: ConnectionSettings) -> Option<ConnectionSettings> {
        if let Some(reason) = obstacle(source, &connection) {
            self.error(&source.google_iam, reason);
            return None;
        }
        if !walpost_google::IS_BUILT_IN {
            self.error(&source.google_iam, walpost_google::NOT_BUILT_IN);
            return None;
        }
        let login = Arc::new(walpost_google::Login::new(Service::CloudSql, None));
        Some(with_tokens(connection, Cloud::Google, "Google's IAM".to_owned(), move |request| {
            let login = Arc::clone(&login);
            Box::pin(async move {
                // The login's limit must end before the connection's, because it then replaces a session that hangs.
                match login.access(request.timeout * 3 / 4).await {
                    Ok(access) => Ok(access.token().to_owned()),
                    Err(error) => Err(error.to_string().into()),
                }
            })
        }))
    }
}

#[derive(Debug)]
struct Regions {
    configured: Option<String>,
    fallback: Option<String>,
}

impl Regions {
    fn of<'a>(&'a self, host: &'a str) -> Option<&'a str> {
        let region = self.configured.as_deref().or_else(|| rds::region_of(host)).or(self.fallback.as_deref());
        region.filter(|region| rds::is_region(region))
    }
}

fn obstacle(source: &raw::Source, connection: &ConnectionSettings) -> Option<Problem> {
    let url = source.url.value.as_ref().map_or("", |url| url.value.as_str());
    let has_password_in_url = ConnectionSettings::parameter_in(url, "password").is_some();
    if has_password_in_url || source.password_file.is_set() || source.password_command.is_set() {
        return Some(
            conflict("the section [source] also has a password, password_file or password_command").hint("remove that"),
        );
    }
    if matches!(connection.tls().mode, TlsMode::Disable | TlsMode::Prefer) {
        return Some(
            conflict("a token must not travel without TLS")
                .hint("set sslmode to \"verify-full\", or at least \"require\""),
        );
    }
    if connection.endpoints().iter().any(|endpoint| !matches!(endpoint.host, Host::Name(_))) {
        return Some(
            conflict("source.url names a Unix socket").hint("use the endpoint of the instance or the cluster"),
        );
    }
    None
}

fn missing_region(connection: &ConnectionSettings, regions: &Regions) -> Option<Problem> {
    for endpoint in connection.endpoints() {
        if let Host::Name(host) = &endpoint.host
            && regions.of(host).is_none()
        {
            return Some(
                missing_key("no valid AWS region is known").hint("set source.aws_region to one such as eu-west-1"),
            );
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_token_is_signed_for_the_region_global() {
        const GLOBAL: &str = "shop.global-abc.global.rds.amazonaws.com";
        for (configured, fallback, expected) in [
            (None, Some("eu-west-1"), Some("eu-west-1")),
            (Some("us-east-2"), Some("eu-west-1"), Some("us-east-2")),
            (None, None, None),
            (None, Some("aws-global"), None),
            (Some("global"), None, None),
        ] {
            let regions = Regions { configured: configured.map(str::to_owned), fallback: fallback.map(str::to_owned) };
            assert_eq!(regions.of(GLOBAL), expected, "{regions:?}");
        }
    }
}
