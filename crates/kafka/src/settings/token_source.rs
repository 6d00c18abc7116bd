//! Reads the token source from the settings.
//!
//! walpost handles these properties itself, and does not pass them to librdkafka. Those that librdkafka also has keep
//! their meaning.

use walpost_http::oauth::{Endpoint, KeyNames};
use walpost_http::{Network, Roots, TlsFiles};

use super::{SettingError, Settings};

/// The mechanism name that AWS's Java library uses. On the wire it is OAUTHBEARER.
pub(crate) const MSK_MECHANISM: &str = "AWS_MSK_IAM";

/// The login of Google's managed Kafka, which has no name of its own in Java. On the wire it is OAUTHBEARER too.
pub(crate) const GOOGLE_MECHANISM: &str = "GOOGLE_IAM";

const METHOD: &str = "sasl.oauthbearer.method";
pub(crate) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
pub(crate) const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
pub(crate) const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
pub(crate) const SCOPE: &str = "sasl.oauthbearer.scope";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const REGION: &str = "sasl.aws.region";
pub(crate) const CA_LOCATION: &str = "https.ca.location";
pub(crate) const TOKEN_FILE: &str = "sasl.oauthbearer.token.file";
pub(crate) const TOKEN_COMMAND: &str = "sasl.oauthbearer.token.command";

/// The properties of the token sources.
pub(crate) const PROPERTIES: &[&str] = &[
    METHOD,
    URL,
    CLIENT_ID,
    CLIENT_SECRET,
    SCOPE,
    URLENCODE,
    EXTENSIONS,
    REGION,
    CA_LOCATION,
    TOKEN_FILE,
    TOKEN_COMMAND,
];

/// Where tokens come from.
pub(crate) enum Source {
    Oidc(Box<Endpoint>),
    File(String),
    Command(String),
    Google,
    #[cfg(feature = "msk-iam")]
    Msk {
        region: String,
    },
}

impl Source {
    /// Returns the token source, or `None` if the settings have none.
    ///
    /// # Errors
    /// The source is incomplete, ambiguous, not compiled in, or would not be used.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>, SettingError> {
        let is_set = |name: &&str| !settings.get(name).is_empty();
        let mut sources = [URL, TOKEN_FILE, TOKEN_COMMAND].into_iter().filter(is_set);
        let first = sources.next();
        let second = sources.next();
        match (settings.sasl_mechanism(), first, second) {
            (Some(MSK_MECHANISM), None, _) => msk(settings).map(Some),
            (Some(GOOGLE_MECHANISM), None, _) => google(settings).map(Some),
            (Some("OAUTHBEARER"), Some(first), Some(second)) => {
                Err(error(second, format!("{first} is also set; keep only one source of tokens")))
            }
            (Some("OAUTHBEARER"), Some(name), None) => {
                extensions(settings)?;
                Ok(Some(match name {
                    URL => Self::Oidc(Box::new(endpoint(settings)?)),
                    TOKEN_FILE => Self::File(settings.get(name).to_owned()),
                    _ => Self::Command(settings.get(name).to_owned()),
                }))
            }
            (_, Some(name), _) => Err(error(
                name,
                "the property has no effect; set sasl.mechanism to OAUTHBEARER and security.protocol to sasl_ssl, or \
                 remove it",
            )),
            (_, None, _) => Ok(None),
        }
    }
}

/// Returns the error message for OAUTHBEARER without a token source.
pub(crate) fn missing_source_message() -> String {
    format!("OAUTHBEARER needs a source of tokens; set {URL}, {TOKEN_FILE} or {TOKEN_COMMAND}")
}

fn error(name: &str, reason: impl Into<walpost_core::problem::Reason>) -> SettingError {
    SettingError { name: name.to_owned(), reason: reason.into() }
}

fn endpoint(settings: &Settings) -> Result<Endpoint, SettingError> {
    if !["", "oidc"].contains(&settings.get(METHOD).to_ascii_lowercase().as_str()) {
        return Err(error(METHOD, "a token endpoint needs the method oidc; set it to oidc or remove it"));
    }
    let url = Endpoint::parse_url(settings.get(URL));
    let url =
        url.ok_or_else(|| error(URL, "the value is not a valid URL; write https://HOST/PATH, without a user name"))?;
    let required = |name| match settings.get(name) {
        "" => Err(error(name, format!("the property is missing; {URL} needs it"))),
        value => Ok(value.to_owned()),
    };
    // As in librdkafka, a CA file replaces the system's trust store, which "probe" stands for.
    let roots = match settings.get(CA_LOCATION) {
        "" | "probe" => Roots::System,
        path => Roots::Only(path.to_owned()),
    };
    let encodes_credentials = match settings.get(URLENCODE).trim().to_ascii_lowercase().as_str() {
        "" | "false" => false,
        "true" => true,
        _ => return Err(error(URLENCODE, "the value is invalid; write true or false")),
    };
    Ok(Endpoint {
        url,
        encodes_credentials,
        client_id: required(CLIENT_ID)?,
        client_secret: required(CLIENT_SECRET)?,
        scope: settings.get(SCOPE).to_owned(),
        audience: String::new(),
        network: Network { tls: TlsFiles { roots, ..TlsFiles::default() }, ..Network::default() },
        keys: KeyNames {
            url: URL,
            client_id: CLIENT_ID,
            client_secret: CLIENT_SECRET,
            scope: SCOPE,
            ca_file: CA_LOCATION,
        },
    })
}

/// Returns the SASL extensions (RFC 7628, section 3.1), which Confluent Cloud uses to select an identity pool.
pub(crate) fn extensions(settings: &Settings) -> Result<Vec<(String, String)>, SettingError> {
    let pair = |pair: &str| {
        let (key, value) = pair.split_once('=').map(|(key, value)| (key.trim(), value.trim()))?;
        let is_key = !key.is_empty() && key != "auth" && key.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_value = value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        (is_key && is_value).then(|| (key.to_owned(), value.to_owned()))
    };
    let pairs = settings.get(EXTENSIONS).split(',').filter(|pair| !pair.trim().is_empty()).map(pair);
    pairs.collect::<Option<_>>().ok_or_else(|| {
        error(
            EXTENSIONS,
            "the value is invalid; write KEY=VALUE pairs separated by commas, and use only a-z and A-Z in a key",
        )
    })
}

fn google(settings: &Settings) -> Result<Source, SettingError> {
    if !walpost_google::IS_BUILT_IN {
        return Err(error("sasl.mechanism", walpost_google::NOT_BUILT_IN));
    }
    if !settings.get("security.protocol").eq_ignore_ascii_case("sasl_ssl") {
        return Err(error("security.protocol", format!("{GOOGLE_MECHANISM} needs TLS; set it to sasl_ssl")));
    }
    Ok(Source::Google)
}

#[cfg(feature = "msk-iam")]
fn msk(settings: &Settings) -> Result<Source, SettingError> {
    if !settings.get("security.protocol").eq_ignore_ascii_case("sasl_ssl") {
        return Err(error("security.protocol", format!("{MSK_MECHANISM} needs TLS; set it to sasl_ssl")));
    }
    let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"].map(|name| std::env::var(name).unwrap_or_default());
    let candidates = [settings.get(REGION), region_in(settings.servers()), &variables[0], &variables[1]];
    match candidates.into_iter().find(|region| !region.is_empty()) {
        Some(region)
            if region.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-') =>
        {
            Ok(Source::Msk { region: region.to_owned() })
        }
        Some(region) => Err(error(REGION, format!("{region:?} is not an AWS region; write one such as eu-west-1"))),
        None => Err(error(REGION, "the region is not in bootstrap.servers or AWS_REGION; set the cluster's region")),
    }
}

#[cfg(not(feature = "msk-iam"))]
fn msk(_: &Settings) -> Result<Source, SettingError> {
    let reason =
        format!("this build has no {MSK_MECHANISM}; use the release archive, or build with --features msk-iam");
    Err(error("sasl.mechanism", reason))
}

/// Returns the region in an MSK host name such as `b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com`, or "".
#[cfg(any(test, feature = "msk-iam"))]
fn region_in(servers: &str) -> &str {
    let host = servers.split_once(".amazonaws.com").and_then(|(host, _)| host.rsplit_once('.'));
    host.filter(|(service, _)| service.ends_with(".kafka") || service.ends_with(".kafka-serverless"))
        .map_or("", |(_, region)| region)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::settings;

    const MECHANISM: &str = "sasl.mechanism";

    #[test]
    fn error_names_the_property_to_correct() {
        let oidc = |url| vec![(URL, url), (CLIENT_ID, "id"), (CLIENT_SECRET, "hunter2")];
        let with = |more| [oidc("https://idp/token"), vec![more]].concat();
        for (given, expected) in [
            (with((METHOD, "oidc")), None),
            (with((EXTENSIONS, "logicalCluster=lkc-1, identityPoolId=pool-2")), None),
            (oidc("http://[::1]:8080"), None),
            (vec![(TOKEN_FILE, "/token")], None),
            (with((URLENCODE, "True")), None),
            (with((URLENCODE, "yes")), Some(URLENCODE)),
            (with((METHOD, "default")), Some(METHOD)),
            (with((EXTENSIONS, "logical_cluster=1")), Some(EXTENSIONS)),
            (with((TOKEN_COMMAND, "true")), Some(TOKEN_COMMAND)),
            (oidc("idp/token"), Some(URL)),
            (oidc("https://idp:99999/token"), Some(URL)),
            (oidc("https://id:hunter2@idp/token"), Some(URL)),
            (vec![(URL, "https://idp"), (CLIENT_ID, "id")], Some(CLIENT_SECRET)),
        ] {
            let base = [("security.protocol", "sasl_ssl"), (MECHANISM, "OAUTHBEARER")];
            let error = Source::of(&settings(&[&base[..], &given].concat())).err();
            assert_eq!(error.as_ref().map(|error| error.name.as_str()), expected, "{given:?}");
            assert!(!format!("{error:?}").contains("hunter2"));
        }
    }

    #[test]
    fn rejects_a_source_that_the_mechanism_does_not_use() {
        let given = [("security.protocol", "sasl_ssl"), (MECHANISM, "PLAIN"), (TOKEN_FILE, "/token")];
        assert_eq!(Source::of(&settings(&given)).err().unwrap().name, TOKEN_FILE);
    }

    #[test]
    fn finds_the_region_in_msk_host_names() {
        assert_eq!(region_in("b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com:9098,b-2.shop"), "eu-west-1");
        assert_eq!(region_in("boot-abc.c1.kafka-serverless.us-east-2.amazonaws.com:9098"), "us-east-2");
        assert_eq!(region_in("ec2-1-2-3-4.compute-1.amazonaws.com:9098"), "");
    }
}
