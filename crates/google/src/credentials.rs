//! Finds the credentials, and decides whether a service accepts their kind.
//!
//! The search is that of Application Default Credentials. Google's library could do it, but it would not say what it has
//! found.

use std::fs::File;
use std::path::{Path, PathBuf};

use serde_json::Value;
use walpost_core::util::text_file;

use crate::{LoginError, Service};

const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// A key file has about 2 kB.
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(crate) const USE_GOOGLES_FILE: &str = "use the JSON file as Google's console or gcloud has written it";
const USE_SERVICE_ACCOUNT: &str = "let these credentials impersonate a service account";

/// The `type` of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    ServiceAccountKey,
    User,
    Federation,
    FederatedUser,
    Impersonation,
}

impl Kind {
    fn parse(name: &str) -> Option<Self> {
        match name {
            "service_account" => Some(Self::ServiceAccountKey),
            "authorized_user" => Some(Self::User),
            "external_account" => Some(Self::Federation),
            "external_account_authorized_user" => Some(Self::FederatedUser),
            "impersonated_service_account" => Some(Self::Impersonation),
            _ => None,
        }
    }
}

/// A file of credentials. It has no `Debug`, so that it cannot be logged.
pub(crate) struct CredentialsFile {
    /// How messages call it.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) json: Value,
}

impl CredentialsFile {
    /// Returns `None` if the metadata server is the only choice left.
    pub(crate) fn find(configured: Option<&str>) -> Result<Option<Self>, LoginError> {
        if let Some(path) = configured {
            return Self::read(Path::new(path), format!("the credentials in {path:?}")).map(Some);
        }
        if let Some(path) = std::env::var_os(VARIABLE).filter(|path| !path.is_empty()) {
            let path = PathBuf::from(path);
            return Self::read(&path, format!("the credentials in {path:?} (from {VARIABLE})")).map(Some);
        }
        match std::env::var_os("HOME").map(|home| Path::new(&home).join(GCLOUD_FILE)) {
            Some(path) if path.exists() => Self::read(&path, format!("the credentials in {path:?}")).map(Some),
            _ => Ok(None),
        }
    }

    fn read(path: &Path, name: String) -> Result<Self, LoginError> {
        match File::open(path).and_then(|file| text_file::read_limited(file, MAX_FILE_BYTES)) {
            Ok(bytes) => Self::parse(&bytes, name),
            Err(error) => Err(LoginError::refused(
                format!("cannot read {name}: {error}"),
                "correct the path, and let walpost's user read the file",
            )),
        }
    }

    fn parse(bytes: &[u8], name: String) -> Result<Self, LoginError> {
        let invalid = |problem: &str| LoginError::refused(format!("{name} {problem}"), USE_GOOGLES_FILE);
        let text = text_file::decode(bytes)
            .map_err(|_| LoginError::refused(format!("{name} are not UTF-8 text"), "save the file as UTF-8"))?;
        if text.trim_ascii().is_empty() {
            return Err(invalid("are empty"));
        }
        let json: Value = serde_json::from_str(&text).map_err(|error| {
            invalid(&format!("are not valid JSON at line {}, column {}", error.line(), error.column()))
        })?;
        match json["type"].as_str().and_then(Kind::parse) {
            Some(kind) => Ok(Self { name, kind, json }),
            None => Err(invalid("have no known \"type\", such as service_account or external_account")),
        }
    }

    /// Returns the email address of the service account that the credentials impersonate.
    pub(crate) fn impersonated_account(&self) -> Option<String> {
        if !matches!(self.kind, Kind::Federation | Kind::Impersonation) {
            return None;
        }
        let url = self.json["service_account_impersonation_url"].as_str()?;
        let (_, account) = url.strip_suffix(":generateAccessToken")?.rsplit_once('/')?;
        Some(account.replace("%40", "@"))
    }

    /// Fails for a kind of credentials whose tokens the service would reject without a useful reason.
    pub(crate) fn check_accepted_by(&self, service: Service) -> Result<(), LoginError> {
        let name = &self.name;
        let service_name = match service {
            Service::PubSub => return Ok(()),
            Service::CloudSql => "Cloud SQL",
            Service::Kafka => "Google's managed Kafka",
        };
        if self.impersonated_account().is_some() {
            return Ok(());
        }
        match self.kind {
            // For a key, Google's library signs a JWT itself (AIP-4111), and never asks for an OAuth token.
            Kind::ServiceAccountKey => Err(LoginError::refused(
                format!("{name} are a service account's key, which gives no OAuth token for {service_name}"),
                "use the metadata server, or let the key impersonate a service account; see `walpost man --read \
                 google`",
            )),
            Kind::User if service == Service::CloudSql => Ok(()),
            Kind::User | Kind::Federation | Kind::FederatedUser | Kind::Impersonation => Err(LoginError::refused(
                format!("{name} name no service account, which {service_name} needs"),
                USE_SERVICE_ACCOUNT,
            )),
        }
    }
}

/// Fails if the metadata server's account is a Kubernetes service account that this service does not accept.
///
/// The managed Kafka takes one by its principal's name (`GcpLoginCallbackHandler` in `googleapis/managedkafka`).
pub(crate) fn check_metadata_account(account: &str, service: Service) -> Result<(), LoginError> {
    if account.contains('@') || (service == Service::Kafka && account.starts_with("principal://")) {
        return Ok(());
    }
    let remedy = match service {
        Service::Kafka => {
            "on GKE, give the Kubernetes service account the annotation iam.gke.io/return-principal-id-as-email=true"
        }
        _ => "on GKE, link the Kubernetes service account to one with the annotation iam.gke.io/gcp-service-account",
    };
    Err(LoginError::refused("the metadata server names no IAM service account", remedy))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(text: &[u8]) -> Result<CredentialsFile, LoginError> {
        CredentialsFile::parse(text, "the credentials".to_owned())
    }

    #[test]
    fn only_kafka_accepts_the_principal_of_a_kubernetes_account() {
        const PRINCIPAL: &str = "principal://iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p";
        assert!(check_metadata_account(PRINCIPAL, Service::Kafka).is_ok());
        assert!(check_metadata_account(PRINCIPAL, Service::CloudSql).is_err());
        assert!(check_metadata_account("shop.svc.id.goog", Service::Kafka).is_err());
    }

    #[test]
    fn each_service_accepts_only_some_kinds() {
        const URL: &str = "https://h/v1/projects/-/serviceAccounts/relay@shop.iam:generateAccessToken";
        for (kind, url, accepted) in [
            ("service_account", None, [true, false, false]),
            ("service_account", Some(URL), [true, false, false]),
            ("authorized_user", None, [true, true, false]),
            ("external_account", None, [true, false, false]),
            ("external_account_authorized_user", None, [true, false, false]),
            ("external_account", Some(URL), [true, true, true]),
            ("impersonated_service_account", Some(URL), [true, true, true]),
        ] {
            let text = json!({ "type": kind, "service_account_impersonation_url": url }).to_string();
            let file = parse(text.as_bytes()).unwrap();
            let services = [Service::PubSub, Service::CloudSql, Service::Kafka];
            assert_eq!(services.map(|service| file.check_accepted_by(service).is_ok()), accepted, "{text}");
            assert_eq!(file.impersonated_account().as_deref(), accepted[2].then_some("relay@shop.iam"));
        }
    }

    #[test]
    fn errors_quote_nothing_from_the_file() {
        assert!(parse(b"\xef\xbb\xbf{\"type\":\r\n\"service_account\"}\r\n").is_ok());
        for text in [&b""[..], b"hunter2", b"\"hunter2\"", b"{\"type\": \"hunter2\"}", b"\xff\xfe{\0"] {
            assert!(!parse(text).err().unwrap().to_string().contains("hunter2"));
        }
    }
}
