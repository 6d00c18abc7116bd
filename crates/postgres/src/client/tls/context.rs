//! Builds OpenSSL's context from the certificate files. Each connection builds its own, so renewed files take effect.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;

use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslContext, SslContextBuilder, SslFiletype, SslMethod, SslMode, SslVerifyMode, SslVersion};
use openssl::x509::X509;
use openssl::x509::store::{X509Lookup, X509StoreBuilderRef};
use openssl::x509::verify::X509VerifyFlags;

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::internal;
use crate::client::connection::TlsMode;
use crate::client::connection::tls_options::{Files, Roots, TlsOptions};
use crate::client::error::libraries::openssl_reasons;
use crate::client::error::{Error, tls_failed};
use crate::client::warnings;

/// Mozilla's root certificates.
static BUNDLED_ROOTS: LazyLock<Vec<X509>> = LazyLock::new(|| {
    webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().filter_map(|root| X509::from_der(root).ok()).collect()
});

pub(super) fn build(files: &Files, options: &TlsOptions) -> Result<SslContext, Error> {
    let mut context = SslContextBuilder::new(SslMethod::tls_client()).map_err(internal)?;
    context.set_mode(SslMode::AUTO_RETRY | SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    context.set_min_proto_version(options.min_version.or(Some(SslVersion::TLS1_2))).map_err(internal)?;
    if options.max_version.is_some() {
        context.set_max_proto_version(options.max_version).map_err(internal)?;
    }
    context.set_verify(if files.mode.verifies() { SslVerifyMode::PEER } else { SslVerifyMode::NONE });
    add_roots(context.cert_store_mut(), files)?;
    add_revocation_lists(context.cert_store_mut(), files, options)?;
    if let Some((certificate, key)) = &files.client {
        let mut chain = certificates(certificate)?.into_iter();
        chain.next().map_or(Ok(()), |own| context.set_certificate(&own)).map_err(internal)?;
        chain.try_for_each(|issuer| context.add_extra_chain_cert(issuer)).map_err(internal)?;
        let key = private_key(key, options)?;
        context.set_private_key(&key).and_then(|()| context.check_private_key()).map_err(|stack| {
            let mismatch = Problem::new(codes::TLS_KEY_MISMATCH, "sslcert and sslkey do not match");
            unusable(mismatch.cause(openssl_reasons(&stack)))
        })?;
    }
    Ok(context.build())
}

/// Returns the error for a certificate or a key that cannot be used.
fn unusable(cause: Problem) -> Error {
    Error::Tls(tls_failed().because(cause).into())
}

fn add_roots(store: &mut X509StoreBuilderRef, files: &Files) -> Result<(), Error> {
    let roots = match &files.roots {
        Roots::File(path) => {
            // An intermediate CA in the file is trusted too. libpq refuses that, so the handshake logs a warning.
            store.set_flags(X509VerifyFlags::PARTIAL_CHAIN).map_err(internal)?;
            certificates(path)?
        }
        Roots::System => {
            let found = openssl_probe::probe();
            // As in OpenSSL, the variable replaces the default directories.
            let named = std::env::var_os("SSL_CERT_DIR");
            let directories = named.map_or(found.cert_dir, |list| std::env::split_paths(&list).collect());
            let mut has_directory = false;
            for directory in directories.iter().filter(|path| path.read_dir().is_ok_and(|mut d| d.next().is_some())) {
                has_directory |= add_directory(store, directory)?;
            }
            match found.cert_file {
                Some(path) => certificates(&path)?,
                None if has_directory => Vec::new(),
                None => bundled_roots("this system has no trust store", "install ca-certificates or set SSL_CERT_FILE"),
            }
        }
        Roots::Unset if files.mode == TlsMode::VerifyFull => {
            bundled_roots("psql would refuse to connect", "set sslrootcert to the CA's file or to \"system\"")
        }
        Roots::Unset => Vec::new(),
    };
    roots.into_iter().try_for_each(|root| store.add_cert(root)).map_err(internal)
}

fn bundled_roots(cause: &str, hint: &str) -> Vec<X509> {
    let what = "no root certificate found, so walpost trusts Mozilla's list";
    warnings::weak_setting(Problem::new(codes::TLS_BUNDLED_ROOTS, what).cause(cause).hint(hint));
    BUNDLED_ROOTS.clone()
}

/// Adds a directory that `openssl rehash` prepared. Returns whether the path is a directory.
fn add_directory(store: &mut X509StoreBuilderRef, path: &Path) -> Result<bool, Error> {
    let Some(directory) = path.to_str().filter(|_| path.is_dir()) else { return Ok(false) };
    let lookup = store.add_lookup(X509Lookup::hash_dir()).map_err(internal)?;
    lookup.add_dir(directory, SslFiletype::PEM).map_err(internal)?;
    Ok(true)
}

/// libpq silently skips a list that it cannot use, and would then log in to a server with a revoked certificate.
fn add_revocation_lists(store: &mut X509StoreBuilderRef, files: &Files, options: &TlsOptions) -> Result<(), Error> {
    if files.crl.is_none() && options.crl_directory.is_none() {
        return Ok(());
    }
    if !files.mode.verifies() {
        let problem = tls_failed().cause("a revocation list needs its CA").hint("set sslrootcert too");
        return Err(Error::Tls(problem.into()));
    }
    if let Some(path) = &files.crl {
        let lookup = store.add_lookup(X509Lookup::file()).map_err(internal)?;
        // The binding panics on a path that is not UTF-8 or contains a NUL.
        let is_loaded =
            path.to_str().is_some() && path.is_file() && lookup.load_crl_file(path, SslFiletype::PEM).is_ok();
        if !is_loaded {
            let cause = format!("{} is not a readable PEM file with a CRL", path.display());
            return Err(Error::Tls(tls_failed().cause(cause).hint("correct or remove sslcrl").into()));
        }
    }
    if let Some(path) = &options.crl_directory
        && !add_directory(store, path)?
    {
        return Err(Error::tls(format!("sslcrldir {} is not a directory", path.display())));
    }
    store.set_flags(X509VerifyFlags::CRL_CHECK | X509VerifyFlags::CRL_CHECK_ALL).map_err(internal)
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    crate::client::text_file::read_pem_or_der(path)
        .map_err(|error| Error::tls(format!("cannot read {}: {error}", path.display())))
}

fn certificates(path: &Path) -> Result<Vec<X509>, Error> {
    let certificates = X509::stack_from_pem(&read(path)?).map_err(|stack| {
        let what = format!("{} contains no readable certificate", path.display());
        unusable(Problem::new(codes::TLS_CERTIFICATE_UNREADABLE, what).cause(openssl_reasons(&stack)))
    })?;
    if certificates.is_empty() {
        let what = format!("{} contains no certificate in PEM format", path.display());
        return Err(unusable(Problem::new(codes::TLS_CERTIFICATE_UNREADABLE, what)));
    }
    Ok(certificates)
}

/// Reads a key in PEM or DER format.
fn private_key(path: &Path, options: &TlsOptions) -> Result<PKey<Private>, Error> {
    let bytes = read(path)?;
    // libpq lets the group read a key that root owns.
    if path.metadata().is_ok_and(|file| file.mode() & if file.uid() == 0 { 0o037 } else { 0o077 } != 0) {
        let what = format!("other users can access the key {}, which psql refuses", path.display());
        warnings::weak_setting(Problem::new(codes::TLS_KEY_PERMISSIONS, what).hint("set mode 0600"));
    }
    // Without a callback, OpenSSL prompts for the password on the terminal.
    let password = options.key_password.as_ref().map_or(&[][..], |secret| secret.0.as_bytes());
    let supply = |mut buffer: &mut [u8]| Ok(std::io::Write::write(&mut buffer, password).unwrap_or(0));
    PKey::private_key_from_pem_callback(&bytes, supply)
        .or_else(|_| PKey::private_key_from_der(&bytes))
        .or_else(|_| PKey::private_key_from_pkcs8_callback(&bytes, supply))
        .map_err(|_| {
            let what = format!("{} contains no readable key", path.display());
            unusable(Problem::new(codes::TLS_KEY_UNREADABLE, what).hint("an encrypted key needs the right sslpassword"))
        })
}
