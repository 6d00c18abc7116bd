//! Authenticates a replication session by trust, client certificate, cleartext password, MD5 or SCRAM. SCRAM uses
//! channel binding where possible.
//!
//! `postgres-protocol` does the cryptography, applies SASLprep (RFC 4013) and rejects excessive iteration counts. This
//! module rejects a server that abandons SCRAM before proving that it knows the password. Under
//! `channel_binding=require`, it also rejects every other method before using the password.

use std::io;

use bytes::{Buf, Bytes};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;

use super::Session;
use super::message::tag;
use crate::client::connection::{ChannelBinding, ConnectionSettings};
use crate::client::error::{Error, Phase};
use crate::client::tls::CertificateHash;

const PHASE: Phase = Phase::Connecting;

// The codes that start an Authentication message.
const OK: u32 = 0;
const CLEARTEXT_PASSWORD: u32 = 3;
const MD5_PASSWORD: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Responds to the server's authentication requests until the login succeeds.
pub(super) async fn log_in(
    session: &mut Session,
    settings: &ConnectionSettings,
    password: Option<&str>,
    certificate: Option<CertificateHash>,
) -> Result<(), Error> {
    let mode = settings.tls().channel_binding;
    let password = || password.map(str::as_bytes).ok_or(Error::NoPassword);
    let (code, data) = request(session).await?;
    settings.require_auth.check(code)?;
    match (code, data.first_chunk()) {
        (SASL, _) => {
            let (mechanism, binding) = choose(&data, mode, certificate)?;
            scram(session, mechanism, ScramSha256::new(password()?, binding)).await?;
        }
        _ if mode == ChannelBinding::Require => return Err(Error::NoChannelBinding),
        (OK, _) => return Ok(()),
        (CLEARTEXT_PASSWORD, _) => send_password(session, password()?).await?,
        (MD5_PASSWORD, Some(salt)) => {
            send_password(session, md5_hash(settings.user().as_bytes(), password()?, *salt).as_bytes()).await?;
        }
        _ => return Err(Error::Authentication { reason: format!("method {code}, such as GSSAPI or SSPI") }),
    }
    expect(session, OK).await.map(drop)
}

/// Selects the strongest SASL mechanism that the server offers, and the channel binding to declare.
fn choose(
    offered: &[u8],
    mode: ChannelBinding,
    certificate: Option<CertificateHash>,
) -> Result<(&'static str, sasl::ChannelBinding), Error> {
    let offers = |mechanism: &str| offered.split(|byte| *byte == 0).any(|name| name == mechanism.as_bytes());
    match certificate.filter(|_| mode != ChannelBinding::Disable) {
        Some(CertificateHash(hash)) if offers(SCRAM_SHA_256_PLUS) => {
            Ok((SCRAM_SHA_256_PLUS, sasl::ChannelBinding::tls_server_end_point(hash)))
        }
        _ if mode == ChannelBinding::Require => Err(Error::NoChannelBinding),
        _ if !offers(SCRAM_SHA_256) => Err(Error::Authentication { reason: format!("SASL without {SCRAM_SHA_256}") }),
        // Declaring support for channel binding lets the server detect a downgrade attack (RFC 5802, section 6).
        Some(_) => Ok((SCRAM_SHA_256, sasl::ChannelBinding::unrequested())),
        None => Ok((SCRAM_SHA_256, sasl::ChannelBinding::unsupported())),
    }
}

async fn scram(session: &mut Session, mechanism: &str, mut scram: ScramSha256) -> Result<(), Error> {
    let failed = |error: io::Error| Error::Protocol {
        phase: PHASE,
        reason: format!("the server did not prove that it knows the password ({mechanism}: {error})"),
    };
    session.outgoing.send(PHASE, |into| frontend::sasl_initial_response(mechanism, scram.message(), into)).await?;
    scram.update(&expect(session, SASL_CONTINUE).await?).map_err(failed)?;
    session.outgoing.send(PHASE, |into| frontend::sasl_response(scram.message(), into)).await?;
    scram.finish(&expect(session, SASL_FINAL).await?).map_err(failed)
}

async fn send_password(session: &mut Session, password: &[u8]) -> Result<(), Error> {
    session.outgoing.send(PHASE, |into| frontend::password_message(password, into)).await
}

async fn expect(session: &mut Session, expected: u32) -> Result<Bytes, Error> {
    match request(session).await? {
        (code, data) if code == expected => Ok(data),
        (code, _) => Err(Error::Protocol {
            phase: PHASE,
            reason: format!("expected authentication message {expected}, got {code}"),
        }),
    }
}

async fn request(session: &mut Session) -> Result<(u32, Bytes), Error> {
    let mut message = session.incoming.next(PHASE).await?;
    if message.tag != tag::AUTHENTICATION {
        return Err(message.unexpected(PHASE));
    }
    let code = message.body.try_get_u32().map_err(|_| message.malformed(PHASE))?;
    Ok((code, message.body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_mechanism_and_channel_binding_flag() {
        use ChannelBinding::{Disable, Prefer, Require};
        let (both, plain) = ("SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0", "SCRAM-SHA-256\0\0");
        for (offered, mode, has_tls, expected) in [
            (both, Prefer, true, Some((SCRAM_SHA_256_PLUS, b'p'))),
            (both, Require, true, Some((SCRAM_SHA_256_PLUS, b'p'))),
            (both, Disable, true, Some((SCRAM_SHA_256, b'n'))),
            (plain, Prefer, true, Some((SCRAM_SHA_256, b'y'))),
            (plain, Prefer, false, Some((SCRAM_SHA_256, b'n'))),
            (plain, Require, true, None),
            (both, Require, false, None),
            ("OAUTHBEARER\0\0", Prefer, true, None),
        ] {
            let chosen = choose(offered.as_bytes(), mode, has_tls.then(|| CertificateHash(vec![1])));
            let actual =
                chosen.ok().map(|(mechanism, binding)| (mechanism, ScramSha256::new(b"p", binding).message()[0]));
            assert_eq!(actual, expected, "{offered:?}, {mode:?}, {has_tls}");
        }
    }
}
