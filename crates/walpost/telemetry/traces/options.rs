//! Reads the `OTEL_*` variables, as <https://opentelemetry.io/docs/specs/otel/protocol/exporter/> and
//! <https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/> define them.

use std::time::Duration;

use hyper::Uri;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use walpost_core::trace::TraceParent;
use walpost_http::{Roots, TlsFiles};

use crate::config::Environment;

/// The most spans that may wait, or go into one request.
const MAX_SPANS: u64 = 1 << 20;

/// Decides which traces get spans. Every traced event has a parent, so the `parentbased` samplers are all the same.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Sampler {
    Parent,
    Ratio(f64),
}

impl Sampler {
    pub(super) fn samples(self, parent: TraceParent) -> bool {
        // The low 56 bits of a trace ID are random (W3C Trace Context level 2).
        const RANGE: u128 = 1 << 56;
        match self {
            Self::Parent => parent.flags & TraceParent::SAMPLED != 0,
            Self::Ratio(ratio) => ratio >= 1.0 || ((parent.trace_id % RANGE) as f64) < ratio * RANGE as f64,
        }
    }
}

/// The exporter's settings. They do not implement `Debug`, because the headers may hold a secret.
pub(super) struct Options {
    pub(super) endpoint: Uri,
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    pub(super) is_compressed: bool,
    /// The paths of the trusted certificates, the client certificate and its key.
    pub(super) tls_files: TlsFiles,
    pub(super) sampler: Sampler,
    /// A later attribute replaces an earlier one with its name.
    pub(super) resource: Vec<(String, String)>,
    pub(super) delay: Duration,
    pub(super) queue_spans: u64,
    pub(super) batch_spans: u64,
    /// What is wrong with each variable that was replaced by its default.
    pub(super) ignored: Vec<String>,
}

struct Variables<'a>(&'a dyn Environment);

impl Options {
    /// Returns `None` unless the variables ask for an export. It fails only if they name a receiver or a protocol that
    /// walpost cannot use. A message names the variable, but never its value.
    pub(super) fn read(env: &dyn Environment) -> Result<Option<Self>, String> {
        let variables = Variables(env);
        let Some(endpoint) = variables.endpoint()? else { return Ok(None) };
        let mut ignored = Ignored(Vec::new());
        let wrong_protocol = "OTEL_EXPORTER_OTLP_PROTOCOL must be http/protobuf, whose usual port is 4318".to_owned();
        match variables.otlp("PROTOCOL").map(|name| name.to_lowercase()).as_deref() {
            None | Some("http/protobuf") => {}
            Some("grpc") => return Err(wrong_protocol),
            Some(_) => ignored.0.push(wrong_protocol),
        }
        let mut resource = ignored.or(variables.resource(), Vec::new());
        resource.extend(variables.get("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name)));
        let timeout = ignored.number("OTEL_EXPORTER_OTLP_TIMEOUT", variables.otlp("TIMEOUT"), 10_000);
        let mut setting = |name, default| ignored.number(name, variables.get(name), default);
        Ok(Some(Self {
            delay: Duration::from_millis(setting("OTEL_BSP_SCHEDULE_DELAY", 5000)),
            // The standard's 2048 is less than one batch of delivery reports.
            queue_spans: setting("OTEL_BSP_MAX_QUEUE_SIZE", 16_384),
            batch_spans: setting("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512),
            endpoint,
            headers: ignored.or(variables.headers(), HeaderMap::new()),
            timeout: Duration::from_millis(timeout),
            is_compressed: ignored.or(variables.is_compressed(), false),
            tls_files: TlsFiles {
                roots: variables.otlp("CERTIFICATE").map_or(Roots::System, Roots::SystemAnd),
                certificate: variables.otlp("CLIENT_CERTIFICATE"),
                key: variables.otlp("CLIENT_KEY"),
            },
            sampler: variables.sampler(&mut ignored),
            resource,
            ignored: ignored.0,
        }))
    }
}

/// Collects the errors of the variables that get their defaults.
struct Ignored(Vec<String>);

impl Ignored {
    fn or<T>(&mut self, result: Result<T, &str>, default: T) -> T {
        result.map_err(|reason| self.0.push(reason.to_owned())).unwrap_or(default)
    }

    fn number(&mut self, name: &str, value: Option<String>, default: u64) -> u64 {
        let Some(value) = value else { return default };
        let number = value.parse().ok().filter(|number| (1..=MAX_SPANS).contains(number));
        self.or(number.ok_or(format!("{name} must be from 1 to {MAX_SPANS}").as_str()), default)
    }
}

impl Variables<'_> {
    /// Returns a variable. An empty one counts as unset.
    fn get(&self, name: &str) -> Option<String> {
        self.0.variable(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns an exporter setting, whose variable for traces takes precedence.
    fn otlp(&self, name: &str) -> Option<String> {
        self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
            .or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{name}")))
    }

    fn endpoint(&self) -> Result<Option<Uri>, String> {
        let exporters = self.get("OTEL_TRACES_EXPORTER").map(|names| names.to_lowercase());
        let is_disabled = self.get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        match exporters.as_deref() {
            _ if is_disabled => return Ok(None),
            Some("none") => return Ok(None),
            None if self.otlp("ENDPOINT").is_none() => return Ok(None),
            Some(names) if names.split(',').all(|name| name.trim() != "otlp") => {
                return Err("OTEL_TRACES_EXPORTER must be otlp or none".to_owned());
            }
            _ => {}
        }
        let url = self.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").unwrap_or_else(|| {
            let base = self.get("OTEL_EXPORTER_OTLP_ENDPOINT");
            format!("{}/v1/traces", base.as_deref().unwrap_or("http://localhost:4318").trim_end_matches('/'))
        });
        let is_usable = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
        };
        let error = "OTEL_EXPORTER_OTLP_ENDPOINT must be a URL such as http://collector:4318, without a user name";
        Ok(Some(url.parse().ok().filter(is_usable).ok_or(error)?))
    }

    fn is_compressed(&self) -> Result<bool, &'static str> {
        match self.otlp("COMPRESSION").map(|name| name.to_lowercase()).as_deref() {
            None | Some("none") => Ok(false),
            Some("gzip") => Ok(true),
            Some(_) => Err("OTEL_EXPORTER_OTLP_COMPRESSION must be gzip or none"),
        }
    }

    fn headers(&self) -> Result<HeaderMap, &'static str> {
        let header = |(name, value): (String, String)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?))
        };
        let headers = pairs(self.otlp("HEADERS")).and_then(|pairs| pairs.into_iter().map(header).collect());
        headers.ok_or("OTEL_EXPORTER_OTLP_HEADERS must be a list such as name=value,name=value")
    }

    fn resource(&self) -> Result<Vec<(String, String)>, &'static str> {
        let attributes = pairs(self.get("OTEL_RESOURCE_ATTRIBUTES"));
        attributes.ok_or("OTEL_RESOURCE_ATTRIBUTES must be a list such as name=value,name=value")
    }

    fn sampler(&self, ignored: &mut Ignored) -> Sampler {
        match self.get("OTEL_TRACES_SAMPLER").map(|name| name.to_lowercase()).as_deref() {
            None | Some("parentbased_always_on" | "parentbased_always_off" | "parentbased_traceidratio") => {
                Sampler::Parent
            }
            Some("always_on") => Sampler::Ratio(1.0),
            Some("always_off") => Sampler::Ratio(0.0),
            Some("traceidratio") => {
                let ratio = self.get("OTEL_TRACES_SAMPLER_ARG").map_or(Some(1.0), |ratio| ratio.parse().ok());
                let ratio = ratio.filter(|ratio| (0.0..=1.0).contains(ratio));
                Sampler::Ratio(ignored.or(ratio.ok_or("OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1"), 1.0))
            }
            Some(_) => {
                let names = "always_on, always_off or traceidratio, with or without the prefix parentbased_";
                ignored.0.push(format!("OTEL_TRACES_SAMPLER must be {names}"));
                Sampler::Parent
            }
        }
    }
}

/// Parses `name=value,name=value`, in which the values are percent-encoded.
fn pairs(list: Option<String>) -> Option<Vec<(String, String)>> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        Some((name.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8().ok()?.into_owned()))
    };
    list.unwrap_or_default().split(',').filter(|pair| !pair.trim().is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fake::Fake;

    fn read(variables: &str) -> Result<Option<Options>, String> {
        let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        Options::read(
            &pairs.fold(Fake::default(), |env, (name, value)| env.with_variable(&format!("OTEL_{name}"), value)),
        )
    }

    #[test]
    fn exports_only_on_request_and_adds_the_path_only_to_the_general_endpoint() {
        for (variables, endpoint) in [
            ("SERVICE_NAME=x EXPORTER_OTLP_ENDPOINT=", None),
            ("EXPORTER_OTLP_ENDPOINT=http://c SDK_DISABLED=TRUE", None),
            ("EXPORTER_OTLP_ENDPOINT=http://c TRACES_EXPORTER=none", None),
            ("TRACES_EXPORTER=otlp", Some("http://localhost:4318/v1/traces")),
            ("EXPORTER_OTLP_ENDPOINT=https://c/otlp/", Some("https://c/otlp/v1/traces")),
            (
                "EXPORTER_OTLP_ENDPOINT=http://c EXPORTER_OTLP_TRACES_ENDPOINT=http://[::1]:9/in",
                Some("http://[::1]:9/in"),
            ),
        ] {
            let found = read(variables).unwrap().map(|options| options.endpoint.to_string());
            assert_eq!(found.as_deref(), endpoint, "{variables}");
        }
    }

    #[test]
    fn error_names_the_variable_but_not_its_value() {
        for variable in [
            "EXPORTER_OTLP_ENDPOINT=secret:4318",
            "EXPORTER_OTLP_ENDPOINT=http://user:secret@c",
            "EXPORTER_OTLP_PROTOCOL=grpc",
            "EXPORTER_OTLP_HEADERS=secret",
            "EXPORTER_OTLP_HEADERS=a=secret%0A",
            "EXPORTER_OTLP_COMPRESSION=zstd",
            "TRACES_SAMPLER=xray",
            "TRACES_SAMPLER_ARG=NaN TRACES_SAMPLER=traceidratio",
            "BSP_MAX_QUEUE_SIZE=0",
        ] {
            let result = read(&format!("TRACES_EXPORTER=otlp {variable}"));
            assert_eq!(result.is_err(), variable.contains("ENDPOINT") || variable.ends_with("grpc"), "{variable}");
            let error = result.map_or_else(|error| error, |options| options.unwrap().ignored.concat());
            assert!(error.contains(variable.split('=').next().unwrap()) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn samples_by_the_parent_or_by_the_trace_id() {
        let parents = ["000000000000001-0000000000000001-00", "0ffffffffffffff-0000000000000001-01"]
            .map(|end| TraceParent::parse(format!("00-0af7651916cd43dd8{end}").as_bytes()).unwrap());
        for (sampler, expected) in [
            (Sampler::Parent, [false, true]),
            (Sampler::Ratio(0.5), [true, false]),
            (Sampler::Ratio(1.0), [true, true]),
            (Sampler::Ratio(0.0), [false, false]),
        ] {
            assert_eq!(parents.map(|parent| sampler.samples(parent)), expected, "{sampler:?}");
        }
    }
}
