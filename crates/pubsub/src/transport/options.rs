//! Validates `[sink.pubsub]`.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_google::{Login, Service};
use walpost_http::oauth::Endpoint;
use walpost_http::{Network, Uri};
use walpost_sink::{Exempt, TLS_KEYS, Values};

/// Google's clients use the emulator that this variable names. Ignoring it would send a test's events to Google.
pub(super) const EMULATOR_VARIABLE: &str = "PUBSUB_EMULATOR_HOST";

pub(super) struct Options {
    pub(super) project: String,
    pub(super) endpoint: Uri,
    configured_region: Option<String>,
    /// `None` for an emulator. It outlives the connections, and so does its token.
    pub(super) login: Option<Login>,
    pub(super) network: Network,
    pub(super) concurrency: usize,
    pub(super) timeout: Duration,
    pub(super) exempt: Exempt,
}

impl Options {
    /// `emulator` is the value of [`EMULATOR_VARIABLE`].
    pub(super) fn new(values: &Values, emulator: Option<&str>) -> Result<Self, OptionError> {
        let project = values.text("project").unwrap_or_default();
        if !is_project(project) {
            let reason = "write the project's ID, such as shop-production, without projects/ or a topic";
            return Err(OptionError::new("project", reason));
        }
        let concurrency = values.number("concurrency");
        if concurrency == 0 {
            return Err(OptionError::new("concurrency", "write a number from 1 to 1000"));
        }
        let endpoint = endpoint(values, emulator)?;
        let is_encrypted = endpoint.scheme_str() == Some("https");
        // The variable turns a file for production into one for a test, so it leaves that file valid.
        if values.text("endpoint").is_some() && !is_encrypted {
            let keys_for_google = TLS_KEYS.iter().map(|key| key.name).chain(["credentials_file"]);
            for key in keys_for_google {
                if values.text(key).is_some() {
                    let what = "an endpoint with http:// is an emulator, which gets neither TLS nor a token";
                    let reason = Problem::new(codes::CONFIG_CONFLICT, what).hint("write https://, or remove this key");
                    return Err(OptionError::new(key, reason));
                }
            }
        }
        values.check_tls(true)?;
        let file = values.text("credentials_file").map(str::to_owned);
        Ok(Self {
            project: project.to_owned(),
            endpoint,
            configured_region: values.text("region").map(str::to_owned),
            login: is_encrypted.then(|| Login::new(Service::PubSub, file)),
            network: values.network()?,
            concurrency,
            exempt: Exempt::new(values),
            timeout: Duration::from_millis(values.number("timeout_ms")),
        })
    }

    /// Returns the endpoint without a final slash.
    pub(super) fn origin(&self) -> String {
        self.endpoint.to_string().trim_end_matches('/').to_owned()
    }

    /// Returns the region that receives the requests, if it is known.
    pub(super) fn region(&self) -> Option<&str> {
        self.endpoint.host().and_then(region_of_host).or(self.configured_region.as_deref())
    }

    pub(super) fn is_emulator(&self) -> bool {
        self.login.is_none()
    }

    /// Returns a topic's full name.
    pub(super) fn resource(&self, topic: &str) -> String {
        format!("projects/{}/topics/{topic}", self.project)
    }
}

fn endpoint(values: &Values, emulator: Option<&str>) -> Result<Uri, OptionError> {
    let region = values.text("region");
    if region.is_some_and(|region| !is_region(region)) {
        return Err(OptionError::new("region", "write a region such as europe-west1, without a zone"));
    }
    if let Some(url) = values.text("endpoint") {
        let reason = "write https://HOST, or http://HOST:PORT for an emulator, without a path";
        return parse_origin(url).ok_or_else(|| OptionError::new("endpoint", reason));
    }
    if let Some(host) = emulator.map(str::trim).filter(|host| !host.is_empty()) {
        let url = format!("http://{}", host.trim_start_matches("http://"));
        let reason = format!("the variable {EMULATOR_VARIABLE} is invalid; write HOST:PORT, or unset it");
        return parse_origin(&url).ok_or_else(|| OptionError::new("endpoint", reason));
    }
    let Some(region) = region else {
        let what = "Pub/Sub keeps the order of a key only within one region";
        let reason = Problem::new(codes::CONFIG_MISSING_KEY, what)
            .hint("add region = \"europe-west1\", or the region that is nearest to the relay");
        return Err(OptionError::new("region", reason));
    };
    let url = format!("https://{region}-pubsub.googleapis.com");
    parse_origin(&url).ok_or_else(|| OptionError::new("region", "write a region such as europe-west1"))
}

fn parse_origin(text: &str) -> Option<Uri> {
    let url = Endpoint::parse_url(text)?;
    (url.path() == "/" && url.query().is_none()).then_some(url)
}

/// An old project's ID can start with a domain and a colon, and a project's number works too. The text is safe in a
/// URL and in a shell.
fn is_project(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.len() <= 255 && name.bytes().all(is_allowed)
}

/// Recognizes `REGION-pubsub.googleapis.com` and `pubsub.REGION.rep.googleapis.com`.
pub(super) fn region_of_host(host: &str) -> Option<&str> {
    let name = host.strip_suffix(".googleapis.com")?;
    let regional = name.strip_prefix("pubsub.").and_then(|rest| rest.strip_suffix(".rep"));
    name.strip_suffix("-pubsub").or(regional).filter(|region| is_region(region))
}

/// A region is like `europe-west1`. A zone has a further part.
fn is_region(name: &str) -> bool {
    let Some((area, place)) = name.split_once('-') else { return false };
    let direction = place.trim_end_matches(|last: char| last.is_ascii_digit());
    let is_word = |word: &str| (1..=20).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_lowercase());
    is_word(area) && is_word(direction) && (1..=3).contains(&(place.len() - direction.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(pairs: &[(&str, &str)], emulator: Option<&str>) -> Result<Options, OptionError> {
        let mut values = Values::from([("project", "shop"), ("concurrency", "1"), ("timeout_ms", "1000")]);
        values.0.extend(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Options::new(&values, emulator)
    }

    #[test]
    fn only_an_endpoint_with_tls_gets_a_token() {
        const REGION: (&str, &str) = ("region", "europe-west1");
        for (pairs, emulator, origin) in [
            (&[("endpoint", "https://pubsub.googleapis.com")][..], None, "https://pubsub.googleapis.com"),
            (&[], Some("e:2"), "http://e:2"),
            (&[REGION], Some(""), "https://europe-west1-pubsub.googleapis.com"),
            (&[REGION, ("credentials_file", "/key")], Some("[::1]:8085"), "http://[::1]:8085"),
            (&[REGION, ("endpoint", "https://h:1/")], Some("e:2"), "https://h:1"),
            (&[("endpoint", "http://h:1")], None, "http://h:1"),
        ] {
            let options = options(pairs, emulator).unwrap();
            assert_eq!(options.origin(), origin);
            assert_eq!(options.login.is_some(), origin.starts_with("https"));
        }
    }

    #[test]
    fn error_names_the_key() {
        for pairs in [
            &[("project", "projects/shop")][..],
            &[("project", "")],
            &[("project", "a b")],
            &[("region", "europe-west1-b")],
            &[("region", "global")],
            &[("region", "h/x-a1")],
            &[("endpoint", "pubsub.googleapis.com:443")],
            &[("endpoint", "https://h/v1")],
            &[("concurrency", "0")],
            &[("credentials_file", "/key"), ("endpoint", "http://h")],
        ] {
            assert_eq!(options(pairs, None).err().unwrap().option, pairs[0].0);
        }
        assert!(options(&[], Some("a b")).is_err());
        assert_eq!(options(&[], None).err().unwrap().option, "region");
    }
}
