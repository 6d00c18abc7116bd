//! Validates `[sink.sqs]` and `[sink.sns]`.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use aws_credential_types::Credentials;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_http::{Network, Uri};
use walpost_sink::{Exempt, Node, Placeholder, Template, Values};

#[derive(Clone, Copy)]
pub(super) enum Service {
    Sqs,
    Sns,
}

pub(super) struct Options {
    pub(super) service: Service,
    /// The queue's URL, or the topic's ARN.
    pub(super) target: Template,
    pub(super) is_fifo: bool,
    pub(super) region: String,
    pub(super) endpoint: Option<Uri>,
    /// The endpoint that follows from the target.
    pub(super) usual_endpoint: Uri,
    pub(super) login: Login,
    pub(super) timeout: Duration,
    pub(super) network: Network,
    pub(super) exempt: Exempt,
    /// The headers that get the first attributes.
    pub(super) named_headers: Vec<String>,
    /// Whether AWS has accepted the credentials since the start.
    pub(super) has_delivered: AtomicBool,
}

pub(super) enum Login {
    DefaultChain,
    Profile(String),
    Key(Credentials),
}

/// The parts of a target.
struct Target<'a> {
    endpoint: Uri,
    region: Option<&'a str>,
    account: &'a str,
    name: &'a str,
}

impl Options {
    pub(super) fn new(service: Service, values: &Values) -> Result<Self, OptionError> {
        let (key, form) = match service {
            Service::Sqs => ("queue_url", "https://sqs.REGION.amazonaws.com/ACCOUNT/NAME"),
            Service::Sns => ("topic_arn", "arn:aws:sns:REGION:ACCOUNT:NAME"),
        };
        let text = values.text(key).unwrap_or_default().trim();
        let target = match service {
            Service::Sqs => queue(text),
            Service::Sns => topic(text),
        };
        let reason = format!("write {form}, where NAME has only letters, digits, -, _, {{topic}} and a final .fifo");
        let target = target.filter(Target::is_valid).ok_or_else(|| OptionError::new(key, reason))?;
        let region = values.text("region").or(target.region).filter(|region| is_name(region));
        let no_region = || {
            let reason = Problem::new(codes::CONFIG_MISSING_KEY, "set region, for example to \"us-east-1\"");
            OptionError::new("region", reason)
        };
        let bad_endpoint =
            || OptionError::new("endpoint", "write an http:// or https:// URL with only a host and a port");
        let endpoint = values.text("endpoint").map(|text| origin(text).ok_or_else(bad_endpoint)).transpose()?;
        values.check_tls(endpoint.as_ref().unwrap_or(&target.endpoint).scheme_str() == Some("https"))?;
        Ok(Self {
            service,
            target: Template::parse(key, text, &[Placeholder::Topic], values)?,
            is_fifo: target.name.ends_with(".fifo"),
            region: region.ok_or_else(no_region)?.to_owned(),
            endpoint,
            usual_endpoint: target.endpoint,
            login: login(values)?,
            timeout: Duration::from_millis(values.number("timeout_ms")),
            network: values.network()?,
            exempt: Exempt::new(values),
            named_headers: values.named_headers().into_iter().map(str::to_owned).collect(),
            has_delivered: AtomicBool::new(false),
        })
    }

    /// Returns the shell command that creates a queue or a topic.
    pub(super) fn create_command(&self, target: &str, endpoint: &Uri) -> String {
        let (create, fifo) = match self.service {
            Service::Sqs => ("sqs create-queue --queue-name", "FifoQueue"),
            Service::Sns => ("sns create-topic --name", "FifoTopic"),
        };
        let name = target.rsplit(['/', ':']).next().unwrap_or_default();
        let mut command = format!("aws {create} {name} --region {}", self.region);
        if self.is_fifo {
            command += &format!(" --attributes {fifo}=true");
        }
        if !endpoint.host().is_some_and(|host| host.contains(".amazonaws.")) {
            command += &format!(" --endpoint-url {endpoint}");
        }
        command
    }

    /// Of the characters in a topic, AWS forbids only the dot.
    pub(super) fn target_of(&self, topic: &str) -> String {
        self.target.for_topic(&topic.replace('.', "-"))
    }
}

impl Target<'_> {
    /// A row must choose neither the host nor the account.
    fn is_valid(&self) -> bool {
        let name = self.name.strip_suffix(".fifo").unwrap_or(self.name);
        self.account.split('/').all(is_name) && is_name(&name.replace("{topic}", "_"))
    }
}

fn queue(url: &str) -> Option<Target<'_>> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, path) = rest.split_once('/')?;
    let (account, name) = path.rsplit_once('/')?;
    let region = host.split('.').skip_while(|label| !matches!(*label, "sqs" | "sqs-fips")).nth(1);
    Some(Target { endpoint: origin(&format!("{scheme}://{host}"))?, region, account, name })
}

fn topic(arn: &str) -> Option<Target<'_>> {
    let ["arn", partition, "sns", region, account, name] = arn.split(':').collect::<Vec<_>>()[..] else { return None };
    let domain = match partition {
        "aws" | "aws-us-gov" => "amazonaws.com",
        "aws-cn" => "amazonaws.com.cn",
        "aws-eusc" => "amazonaws.eu",
        _ => return None,
    };
    Some(Target { endpoint: origin(&format!("https://sns.{region}.{domain}"))?, region: Some(region), account, name })
}

/// Parses a URL without credentials or a path.
pub(super) fn origin(url: &str) -> Option<Uri> {
    let address = url.strip_prefix("https://").or(url.strip_prefix("http://"))?;
    Node::parse(address.strip_suffix('/').unwrap_or(address), 1).and(url.parse().ok())
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|ch| ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_'))
}

fn login(values: &Values) -> Result<Login, OptionError> {
    let keys = ["profile", "access_key_id", "secret_access_key", "session_token"];
    let text = |key: &str| values.text(key).map(str::trim);
    if let Some(key) = keys.into_iter().find(|key| text(key).is_some_and(|text| text.contains(char::is_control))) {
        return Err(OptionError::new(key, "the value has a line break or a control character; remove it"));
    }
    match keys.map(text) {
        [None, None, None, None] => Ok(Login::DefaultChain),
        [Some(profile), None, None, None] => Ok(Login::Profile(profile.to_owned())),
        [None, Some(id), Some(secret), token] => {
            Ok(Login::Key(Credentials::new(id, secret, token.map(str::to_owned), None, "walpost")))
        }
        _ => {
            let reason =
                Problem::new(codes::CONFIG_CONFLICT, "set profile, or both access_key_id and secret_access_key");
            Err(OptionError::new("", reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(target: &str) -> Result<Options, OptionError> {
        let service = if target.starts_with("arn:") { Service::Sns } else { Service::Sqs };
        Options::new(service, &[("queue_url", target), ("topic_arn", target)].into())
    }

    #[test]
    fn region_and_endpoint_follow_from_the_target() {
        for (target, host) in [
            ("https://v.sqs.r-1.vpce.amazonaws.com/1/{topic}.fifo", "v.sqs.r-1.vpce.amazonaws.com"),
            ("arn:aws-cn:sns:r-1:1:{topic}.fifo", "sns.r-1.amazonaws.com.cn"),
        ] {
            let options = options(target).unwrap();
            assert_eq!([&options.region, options.usual_endpoint.host().unwrap()], ["r-1", host]);
            assert!(options.is_fifo && options.target_of("a.b").ends_with("a-b.fifo"));
        }
    }

    #[test]
    fn row_chooses_only_the_name() {
        for target in ["https://sqs.r.{topic}/1/q", "https://sqs.r.h/{topic}/q", "arn:aws:sns:r:{topic}:t"] {
            assert!(options(target).is_err(), "{target}");
        }
    }
}
