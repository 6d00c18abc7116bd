//! Generates a test certificate authority (CA) and certificates for local servers and clients with `openssl`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::process::run;
use super::scratch::write_file;
use super::{Error, Result};

/// The paths of a client certificate and its private key, both in PEM format.
#[derive(Clone, Debug)]
pub struct ClientCertificate {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key, in PKCS #8 format.
    pub key: PathBuf,
}

/// The paths of a CA certificate and of a server certificate and key that it issued, all in PEM format.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The CA certificate, which clients must trust.
    pub authority: PathBuf,
    /// The server's certificate, for `localhost` and `127.0.0.1`.
    pub certificate: PathBuf,
    /// The server's private key, in PKCS #8 format.
    pub key: PathBuf,
}

impl Certificates {
    /// Generates a CA and a server certificate in `dir`, both valid for one day.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if `openssl` is missing, or [`Error::Command`] if it fails.
    pub fn make(dir: &Path) -> Result<Self> {
        let paths =
            Self { authority: dir.join("ca.crt"), certificate: dir.join("server.crt"), key: dir.join("server.key") };
        openssl(|command| {
            command.args(["req", "-x509", "-subj", "/CN=walpost test authority", "-days", "1"]);
            // Strict verification, which is Python's default, refuses a CA without this extension.
            command.args(["-addext", "keyUsage=critical,keyCertSign,cRLSign,digitalSignature"]);
            new_key(command, &paths.authority_key()).arg("-out").arg(&paths.authority);
        })?;
        paths.issue("localhost", "subjectAltName=DNS:localhost,IP:127.0.0.1", &paths.key, &paths.certificate)?;
        Ok(paths)
    }

    /// Issues a client certificate for `name` from the same CA, in the same directory.
    ///
    /// # Errors
    ///
    /// Same as [`Certificates::make`].
    pub fn client(&self, name: &str) -> Result<ClientCertificate> {
        let file = |suffix| self.authority.with_file_name(format!("client-{name}.{suffix}"));
        let paths = ClientCertificate { certificate: file("crt"), key: file("key") };
        self.issue(name, "extendedKeyUsage=clientAuth", &paths.key, &paths.certificate)?;
        Ok(paths)
    }

    fn authority_key(&self) -> PathBuf {
        self.authority.with_extension("key")
    }

    /// Generates a key and a certificate for it, signed by the CA.
    fn issue(&self, name: &str, extension: &str, key: &Path, certificate: &Path) -> Result<()> {
        let (request, extensions) = (certificate.with_extension("csr"), certificate.with_extension("extensions"));
        write_file(&extensions, &format!("[leaf]\n{extension}\nbasicConstraints=CA:FALSE\n"))?;
        openssl(|command| {
            command.args(["req", "-subj", &format!("/CN={name}")]);
            new_key(command, key).arg("-out").arg(&request);
        })?;
        openssl(|command| {
            command.args(["x509", "-req", "-days", "1", "-extensions", "leaf", "-CAcreateserial"]);
            command.arg("-extfile").arg(&extensions).arg("-in").arg(&request);
            command.arg("-CA").arg(&self.authority).arg("-CAkey").arg(self.authority_key());
            command.arg("-out").arg(certificate);
        })?;
        fs::set_permissions(key, fs::Permissions::from_mode(0o600))
            .map_err(Error::io(format_args!("restrict the permissions of {}", key.display())))
    }
}

fn new_key<'a>(command: &'a mut Command, key: &Path) -> &'a mut Command {
    command.args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout"]).arg(key)
}

fn openssl(arguments: impl FnOnce(&mut Command)) -> Result<()> {
    let mut command = Command::new("openssl");
    arguments(&mut command);
    run(command, "openssl").map(drop)
}
