//! Takes the place of Google's library in a build without the feature `login`.

use crate::{Access, LoginError, Service};

/// No credentials can exist.
pub(crate) enum Session {}

impl Session {
    pub(crate) async fn open(_: Service, _: Option<String>) -> Result<Self, LoginError> {
        Err(LoginError::refused("this build has no login to Google Cloud", "build walpost with --features google-iam"))
    }

    pub(crate) async fn access(&self) -> Result<Access, LoginError> {
        match *self {}
    }
}
