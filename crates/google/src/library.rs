//! Calls `google-cloud-auth`.
//!
//! The library renews each token in a task on the runtime that first asked for one. walpost's commands and its Kafka
//! clients use runtimes that end or stand still, so those tasks get a thread of their own. That thread logs nothing,
//! because the library's HTTP client can log its traffic.

mod failure;

use std::sync::{Arc, OnceLock};
use std::thread;

use google_cloud_auth::credentials::service_account::AccessSpecifier;
use google_cloud_auth::credentials::{
    CacheableResource, Credentials, external_account, external_account_authorized_user, impersonated, mds,
    service_account, user_account,
};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tracing::subscriber::NoSubscriber;
use walpost_http::header::{HeaderName, HeaderValue};
use walpost_http::http::Extensions;

use crate::credentials::{CredentialsFile, Kind, check_metadata_account};
use crate::{Access, LoginError, Service};

const PLATFORM_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// The database sees the token, so it must be good for nothing but a login.
const SQL_LOGIN_SCOPE: &str = "https://www.googleapis.com/auth/sqlservice.login";

const QUOTA_HEADER: HeaderName = HeaderName::from_static("x-goog-user-project");

/// Where the tokens come from.
enum Source {
    MetadataServer,
    /// A service account's key, which needs no server. It has the file's name in messages.
    Key(String),
    /// Any other file, with that name.
    File(String),
}

/// Credentials that have given a token.
pub(crate) struct Session {
    credentials: Credentials,
    source: Source,
    account: Option<Arc<str>>,
}

impl Session {
    /// Loads the credentials, and gets the first token. Dropping the future abandons the attempt.
    pub(crate) async fn open(service: Service, file: Option<String>) -> Result<Self, LoginError> {
        let mut task = JoinSet::new();
        task.spawn_on(Self::open_here(service, file), runtime()?);
        match task.join_next().await {
            Some(Ok(outcome)) => outcome,
            _ => Err(LoginError::temporary("Google's library has failed", "report this as a bug")),
        }
    }

    async fn open_here(service: Service, file: Option<String>) -> Result<Self, LoginError> {
        // This fails if another part of walpost has already chosen the same cryptography.
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but it is the provider of this build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let scope = if service == Service::CloudSql { SQL_LOGIN_SCOPE } else { PLATFORM_SCOPE };
        let mut session = match CredentialsFile::find(file.as_deref())? {
            Some(file) => Self::of_file(file, service, scope)?,
            None => Self::of_metadata_server(scope)?,
        };
        session.access().await?;
        if matches!(session.source, Source::MetadataServer) && service != Service::PubSub {
            session.account = Some(metadata_account(service).await?.into());
        }
        Ok(session)
    }

    fn of_metadata_server(scope: &str) -> Result<Self, LoginError> {
        check_trust_store()?;
        let source = Source::MetadataServer;
        match mds::Builder::default().with_scopes([scope]).build() {
            Ok(credentials) => Ok(Self { credentials, source, account: None }),
            Err(error) => Err(failure::of_building(&source, &error)),
        }
    }

    fn of_file(file: CredentialsFile, service: Service, scope: &str) -> Result<Self, LoginError> {
        file.check_accepted_by(service)?;
        if file.kind != Kind::ServiceAccountKey {
            check_trust_store()?;
        }
        let account = file.impersonated_account().map(Arc::from);
        let CredentialsFile { name, kind, json } = file;
        let scopes = [scope];
        let built = match kind {
            Kind::ServiceAccountKey => {
                service_account::Builder::new(json).with_access_specifier(AccessSpecifier::from_scopes(scopes)).build()
            }
            Kind::User => user_account::Builder::new(json).with_scopes(scopes).build(),
            Kind::Federation => external_account::Builder::new(json).with_scopes(scopes).build(),
            // Its scopes were fixed when the user logged in.
            Kind::FederatedUser => external_account_authorized_user::Builder::new(json).build(),
            Kind::Impersonation => impersonated::Builder::new(json).with_scopes(scopes).build(),
        };
        let source = if kind == Kind::ServiceAccountKey { Source::Key(name) } else { Source::File(name) };
        match built {
            Ok(credentials) => Ok(Self { credentials, source, account }),
            Err(error) => Err(failure::of_building(&source, &error)),
        }
    }

    /// Returns the library's current token. It waits only if that has expired.
    pub(crate) async fn access(&self) -> Result<Access, LoginError> {
        match self.credentials.headers(Extensions::new()).await {
            Ok(CacheableResource::New { data: mut headers, .. }) => {
                headers.extend(quota_project()?.map(|project| (QUOTA_HEADER, project)));
                Ok(Access { headers, account: self.account.clone() })
            }
            // The library gives this answer only to a caller that names its previous token.
            Ok(CacheableResource::NotModified) => {
                Err(LoginError::temporary("Google's library has returned no token", "report this as a bug"))
            }
            Err(error) => Err(failure::of_request(&self.source, &error, error.is_transient())),
        }
    }
}

/// In Google's clients, this variable replaces the quota project of the credentials (AIP-4110).
fn quota_project() -> Result<Option<HeaderValue>, LoginError> {
    let project = std::env::var("GOOGLE_CLOUD_QUOTA_PROJECT").ok().filter(|project| !project.is_empty());
    let invalid = |_| LoginError::refused("GOOGLE_CLOUD_QUOTA_PROJECT is invalid", "set it to a project's ID");
    project.map(|project| HeaderValue::try_from(project).map_err(invalid)).transpose()
}

/// Asks the metadata server for the email address of its service account. Only the library's signer offers that.
async fn metadata_account(service: Service) -> Result<String, LoginError> {
    let source = Source::MetadataServer;
    let signer = mds::Builder::default().build_signer().map_err(|error| failure::of_building(&source, &error))?;
    let account = signer.client_email().await.map_err(|error| failure::of_request(&source, &error, true))?;
    check_metadata_account(&account, service)?;
    Ok(account.trim().to_owned())
}

/// The library panics if it creates an HTTP client on a system without certificate authorities.
fn check_trust_store() -> Result<(), LoginError> {
    let mut store = rustls::RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if !store.is_empty() {
        return Ok(());
    }
    Err(LoginError::refused(
        "the system has no CA certificates, which the login to Google Cloud needs",
        "install the package ca-certificates, or set SSL_CERT_FILE to a PEM file with them",
    ))
}

fn runtime() -> Result<&'static Handle, LoginError> {
    static RUNTIME: OnceLock<Handle> = OnceLock::new();
    if let Some(handle) = RUNTIME.get() {
        return Ok(handle);
    }
    let handle = start_runtime().map_err(|error| {
        LoginError::temporary(
            format!("cannot start the thread for Google's tokens: {error}"),
            "raise the limit on threads",
        )
    })?;
    Ok(RUNTIME.get_or_init(|| handle))
}

fn start_runtime() -> std::io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new().name("google-token".to_owned()).spawn(move || {
        let _silence = tracing::subscriber::set_default(NoSubscriber::new());
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}
