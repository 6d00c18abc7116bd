//! Runs an MIT Kerberos key distribution center (KDC) on loopback.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::daemon::{self, Daemon};
use super::install::install_dependencies;
use super::process::{Lifetime, Process, command, run};
use super::scratch::write_file;
use super::{Need, Result, Scratch, ports};

const SERVER: &str = "the KDC";
const START_LIMIT: Duration = Duration::from_secs(60);

/// A KDC with its own realm and database. Dropping it kills the server and deletes its data.
#[derive(Debug)]
pub struct Kdc {
    daemon: Daemon,
    dir: Scratch,
}

impl Kdc {
    /// The realm of all principals.
    pub const REALM: &str = "WALPOST.TEST";

    /// Starts a KDC with these principals, whose keys are in [`Kdc::keytab`].
    ///
    /// # Errors
    ///
    /// Fails if Kerberos cannot be installed, or one of its programs fails.
    pub fn start(principals: &[&str]) -> Result<Self> {
        install_dependencies(&[Need::Kerberos])?;
        let dir = Scratch::new("kdc")?;
        let (path, log) = (dir.path(), dir.path().join("log"));
        let (daemon, _) = daemon::first_start(SERVER, "Address already in use", &log, |is_first| {
            let port = ports::free()?;
            write_file(&path.join("krb5.conf"), &configuration(path, port))?;
            if is_first {
                create_database(path, principals)?;
            }
            let mut server = with_configuration(command("/usr/sbin/krb5kdc", Lifetime::Dependent, None), path);
            daemon::log_into(server.arg("-n"), &log, SERVER)?;
            let mut process = Process::spawn(server, SERVER)?;
            let ready = daemon::wait_until_logged(SERVER, &mut process, START_LIMIT, "commencing operation", &log, 0);
            Ok((process, port, ready))
        })?;
        Ok(Self { daemon, dir })
    }

    /// Returns the path of `krb5.conf`.
    #[must_use]
    pub fn configuration(&self) -> PathBuf {
        self.dir.path().join("krb5.conf")
    }

    /// Returns the path of the keytab.
    #[must_use]
    pub fn keytab(&self) -> PathBuf {
        self.dir.path().join("keytab")
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        // If this fails, the server dies with this process.
        let _ = self.daemon.kill9();
    }
}

/// Returns one file for both clients and the KDC. It turns off all DNS lookups.
fn configuration(dir: &Path, port: u16) -> String {
    let (realm, dir) = (Kdc::REALM, dir.display());
    format!(
        "[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
[realms]
{realm} = {{
kdc = 127.0.0.1:{port}
kdc_listen = 127.0.0.1:{port}
kdc_tcp_listen = 127.0.0.1:{port}
database_name = {dir}/principals
key_stash_file = {dir}/stash
}}
[logging]
kdc = STDERR
"
    )
}

fn create_database(dir: &Path, principals: &[&str]) -> Result<()> {
    let mut create = with_configuration(Command::new("/usr/sbin/kdb5_util"), dir);
    create.args(["create", "-s", "-P", "test-master-key"]);
    run(create, "kdb5_util")?;
    for principal in principals {
        for query in [format!("addprinc -randkey {principal}"), format!("ktadd -k keytab {principal}")] {
            let mut admin = with_configuration(Command::new("/usr/sbin/kadmin.local"), dir);
            admin.current_dir(dir).args(["-q", &query]);
            run(admin, "kadmin.local")?;
        }
    }
    Ok(())
}

fn with_configuration(mut command: Command, dir: &Path) -> Command {
    command.env("KRB5_CONFIG", dir.join("krb5.conf")).env("KRB5_KDC_PROFILE", dir.join("krb5.conf"));
    command
}
