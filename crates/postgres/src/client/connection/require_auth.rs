//! libpq's `require_auth`: the authentication methods that the server may choose.

use super::SettingsError;
use super::parameters::Parameter;
use crate::client::error::Error;

/// Each method with the code of the server's first authentication request ("Message Formats" in the manual).
const METHODS: [(&str, Option<u32>); 7] = [
    ("none", Some(0)),
    ("password", Some(3)),
    ("md5", Some(5)),
    ("gss", Some(7)),
    ("sspi", Some(9)),
    // SCRAM is the only SASL mechanism that walpost supports.
    ("scram-sha-256", Some(10)),
    ("oauth", None),
];

/// The methods that are not allowed. By default there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequireAuth(Vec<(&'static str, Option<u32>)>);

impl RequireAuth {
    pub(super) fn read(parameter: Option<&Parameter>) -> Result<Self, SettingsError> {
        let Some(parameter) = parameter.filter(|parameter| !parameter.value.is_empty()) else {
            return Ok(Self::default());
        };
        let is_negated = parameter.value.starts_with('!');
        let listed = parameter.value.split(',').map(|entry| {
            let name = if is_negated { entry.strip_prefix('!')? } else { entry };
            METHODS.into_iter().find(|(method, _)| *method == name)
        });
        let listed: Vec<_> = listed.collect::<Option<_>>().ok_or_else(|| {
            parameter.invalid(
                "a list of password, md5, scram-sha-256, gss, sspi, oauth and none, with ! before every entry or \
                 before no entry",
            )
        })?;
        Ok(Self(METHODS.into_iter().filter(|method| listed.contains(method) == is_negated).collect()))
    }

    pub(crate) fn is_set(&self) -> bool {
        !self.0.is_empty()
    }

    /// Checks the code of the server's first authentication request. Call it before the password is used.
    pub(crate) fn check(&self, code: u32) -> Result<(), Error> {
        match self.0.iter().find(|(_, excluded)| *excluded == Some(code)) {
            Some((method, _)) => Err(Error::MethodNotAllowed { method }),
            None => Ok(()),
        }
    }
}
