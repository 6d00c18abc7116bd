//! Validates `source.aws_iam`, and makes each connection log in with a new token.

use walpost_aws::rds::{self, Login};
use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::connection::password::token::{TokenRequest, with_tokens};
use walpost_postgres::client::connection::{Host, TlsMode};

use super::Conversion;
use crate::config::raw;

impl Conversion<'_> {
    pub(super) fn iam_login(
        &mut self,
        source: &raw::Source,
        connection: ConnectionSettings,
    ) -> Option<ConnectionSettings> {
        if !source.aws_iam.value {
            return Some(connection);
        }
        let configured = source.aws_region.value.as_ref().map(|region| region.value.clone());
        let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"].map(|name| self.env.variable(name));
        let fallback = variables.into_iter().flatten().find(|region| !region.is_empty());
        let regions = Regions { configured, fallback };
        if let Some(reason) = obstacle(source, &connection, &regions) {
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
            format!("IAM in {regions:?}"),
            move |TokenRequest { host, port, user, timeout }| {
                let region = regions.of(&host).unwrap_or_default().to_owned();
                signer(Login { host, port, user, region, timeout })
            },
        ))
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

fn obstacle(source: &raw::Source, connection: &ConnectionSettings, regions: &Regions) -> Option<&'static str> {
    let url = source.url.value.as_ref().map_or("", |url| url.value.as_str());
    let has_password_in_url = ConnectionSettings::parameter_in(url, "password").is_some();
    if has_password_in_url || source.password_file.is_set() || source.password_command.is_set() {
        return Some("[config_conflict] [source] also has a password, password_file or password_command; remove that");
    }
    if matches!(connection.tls().mode, TlsMode::Disable | TlsMode::Prefer) {
        return Some(
            "[config_conflict] a token must not travel without TLS; set sslmode to \"verify-full\", or at least \"require\"",
        );
    }
    for endpoint in connection.endpoints() {
        let Host::Name(host) = &endpoint.host else {
            return Some(
                "[config_conflict] source.url names a Unix socket; use the endpoint of the instance or the cluster",
            );
        };
        if regions.of(host).is_none() {
            return Some(
                "[config_missing_key] no valid AWS region is known; set source.aws_region to one such as eu-west-1",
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
