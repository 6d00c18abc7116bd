//! Installs Debian packages. Nothing else in the project calls sudo, and a command calls this module only at its start,
//! while its user is still there to type a password.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{self, Need, is_program, is_root, missing_packages};

use crate::files::output_of;

/// Installs the missing Debian packages, and then downloads the servers.
pub(crate) fn install(needs: &[Need]) -> Result<()> {
    install_packages(needs)?;
    Ok(servers::install(needs)?)
}

/// Installs only the missing Debian packages.
pub(crate) fn install_packages(needs: &[Need]) -> Result<()> {
    // `apt-get update` fails beside another one.
    let _lock = servers::lock("debian-packages")?;
    let missing = missing_packages(needs);
    if missing.is_empty() {
        return Ok(());
    }
    let names = missing.join(" ");
    ensure!(
        is_program("apt-get"),
        "some programs are missing, and this system has no apt-get; install the equivalents of these Debian packages, \
         and put their programs on the PATH: {names}"
    );
    say!("==> installing Debian packages: {names}");
    install_with_apt(&missing)
        .with_context(|| format!("cannot install packages; as root, run `apt-get install {names}`, and try again"))?;
    let missing = missing_packages(needs);
    ensure!(
        missing.is_empty(),
        "these packages are installed, but their programs are not on the PATH: {}",
        missing.join(" ")
    );
    Ok(())
}

/// Like [`install_packages`], for a command of which only the parts that need a missing package will fail.
pub(crate) fn install_or_warn(needs: &[Need]) {
    if let Err(error) = install_packages(needs) {
        say!("warning: {error:#}");
    }
}

fn install_with_apt(packages: &[&str]) -> Result<()> {
    if !is_root()? {
        // sudo asks for the password here, and remembers it for the next commands.
        let status = Command::new("sudo").arg("true").status().context("cannot run sudo")?;
        ensure!(status.success(), "sudo refused");
    }
    output_of(apt_get()?.arg("update"))?;
    output_of(apt_get()?.args(["install", "--yes", "--no-install-recommends"]).args(packages))?;
    if packages.contains(&"pgbouncer") {
        disable_service("pgbouncer")?;
    }
    Ok(())
}

/// Stops and disables the system service that Debian starts when it installs a package. Both commands work with and
/// without systemd.
fn disable_service(name: &str) -> Result<()> {
    output_of(as_root()?.args(["/usr/sbin/invoke-rc.d", name, "stop"]))?;
    output_of(as_root()?.args(["/usr/sbin/update-rc.d", name, "disable"]))?;
    Ok(())
}

fn apt_get() -> Result<Command> {
    let mut command = as_root()?;
    command.args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "-q", "-o", "DPkg::Lock::Timeout=300"]);
    Ok(command)
}

/// Returns the command `env`, as root.
fn as_root() -> Result<Command> {
    if is_root()? {
        return Ok(Command::new("env"));
    }
    let mut sudo = Command::new("sudo");
    sudo.args(["-n", "env"]);
    Ok(sudo)
}
