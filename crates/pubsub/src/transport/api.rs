//! The calls to Pub/Sub.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use walpost_google::Rejection;
use walpost_http::header::{CONTENT_TYPE, HeaderValue};
use walpost_http::http::Method;
use walpost_http::oauth::FETCH_LIMIT;
use walpost_http::{Client, Limits, Request, StatusCode};
use walpost_sink::{ErrorKind, SendError};

use super::classify::{self, Refusal};
use super::encoding::Encoded;
use super::options::Options;
use super::resources::Topic;

/// The largest answer is a topic or a subscription with its transforms.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

const PUBLISH_PERMISSION: &str = "pubsub.topics.publish";

/// The probe asks for the permissions on this topic, which need not exist. That call needs no role.
const PROBE_TOPIC: &str = "walpost-probe";

/// Pub/Sub's answer to a call that has reached it with a valid login.
pub(super) type Answer<T> = Result<T, Refusal>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Published {
    message_ids: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Permissions {
    #[serde(default)]
    permissions: Vec<String>,
}

pub(super) struct Api {
    pub(super) options: Arc<Options>,
    client: Client,
}

impl Api {
    pub(super) fn new(options: Arc<Options>) -> Result<Self, SendError> {
        let client = Client::through(&options.endpoint, &options.network).map_err(|error| SendError::from(&error))?;
        Ok(Self { options, client })
    }

    /// Succeeds only if Pub/Sub has returned an ID for each message.
    pub(super) async fn publish(&self, topic: &str, request: Encoded) -> Result<(), SendError> {
        let path = format!("{}:publish", self.options.resource(topic));
        match self.call::<Published>(Method::POST, &path, request.body).await? {
            Ok(published) if published.message_ids.len() == request.messages => Ok(()),
            Ok(_) => Err(classify::foreign_answer(&self.options, StatusCode::OK)),
            Err(refusal) => {
                let error = refusal.to_error(&self.options, topic);
                if error.kind == ErrorKind::Rejected && !refusal.is_about_message() {
                    self.ensure_schema_exists(topic).await?;
                }
                Err(error)
            }
        }
    }

    /// A topic whose schema was deleted refuses every message, with the same status as for a bad one.
    async fn ensure_schema_exists(&self, name: &str) -> Result<(), SendError> {
        match self.get::<Topic>(&self.options.resource(name)).await? {
            Ok(topic) if topic.has_deleted_schema() => Err(classify::deleted_schema(&self.options, name)),
            Ok(_) => Ok(()),
            Err(refusal) if refusal.is_missing_permission() => Ok(()),
            Err(refusal) => Err(refusal.to_error(&self.options, name)),
        }
    }

    /// Fails unless Pub/Sub answers and accepts the login. It returns any other refusal, because publishing may still
    /// work: this call has a quota of its own.
    pub(super) async fn probe(&self) -> Result<Option<Refusal>, SendError> {
        Ok(self.may_publish(PROBE_TOPIC).await?.err())
    }

    /// Returns whether the topic exists and the login may publish to it.
    pub(super) async fn may_publish(&self, topic: &str) -> Result<Answer<bool>, SendError> {
        let path = format!("{}:testIamPermissions", self.options.resource(topic));
        let body = format!(r#"{{"permissions":["{PUBLISH_PERMISSION}"]}}"#);
        let answer = self.call::<Permissions>(Method::POST, &path, body.into()).await?;
        Ok(answer.map(|granted| granted.permissions.iter().any(|name| name == PUBLISH_PERMISSION)))
    }

    /// Reads a resource. `path` must be safe in a URL.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Answer<T>, SendError> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: Bytes) -> Result<Answer<T>, SendError> {
        let options = &*self.options;
        let request = Request::builder().method(method).uri(format!("/v1/{path}")).body(body);
        let mut request = request.map_err(|error| classify::transport(options, &error.into()))?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let access = match &options.login {
            Some(login) => Some(login.access(FETCH_LIMIT).await.map_err(classify::login)?),
            None => None,
        };
        if let Some(access) = &access {
            request.headers_mut().extend(access.headers.clone());
        }
        let limits = Limits { timeout: options.timeout, max_bytes: MAX_RESPONSE_BYTES };
        let response = self.client.send(request, limits).await.map_err(|error| classify::transport(options, &error))?;
        if response.status == StatusCode::UNAUTHORIZED {
            let rejection = match (&options.login, &access) {
                (Some(login), Some(access)) => login.rejected(access, FETCH_LIMIT).await,
                _ => Rejection::Final,
            };
            return Err(classify::rejected_token(options, rejection));
        }
        let Some(body) = &response.body else {
            let what = format!("the answer from {} is incomplete", options.origin());
            return Err(SendError::new(ErrorKind::Temporary, what).hint("check the network and any proxy"));
        };
        let answer = if response.status == StatusCode::OK {
            serde_json::from_slice(body).ok().map(Ok)
        } else {
            Refusal::parse(response.status, response.retry_after, body).map(Err)
        };
        answer.ok_or_else(|| classify::foreign_answer(options, response.status))
    }
}
