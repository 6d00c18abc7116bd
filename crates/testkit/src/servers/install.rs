//! Installs the Debian packages and jars that the tests need, unless they are already present.
//!
//! The checks look for programs instead of packages, so other distributions and source builds work too. Maven downloads
//! the jars into the cache.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::account::is_root;
use super::jars::{APICURIO, CHECKSTYLE, DEBEZIUM, KAFKA, NAMASTACK};
use super::process::run;
use super::{Error, Result};

/// A set of dependencies that [`install`](super::install()) can provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Compiling walpost with its Kafka sink: a C and C++ compiler, make, and OpenSSL's headers.
    Build,
    /// Compiling OpenSSL from source, whose configure script needs Perl.
    Vendored,
    /// Building the Debian package: `dpkg-deb`, `dpkg-shlibdeps` and `strip`.
    Packaging,
    /// buildah, which builds and runs containers.
    Buildah,
    /// debootstrap, which creates the containers' base system.
    Debootstrap,
    /// `systemd-analyze`, which checks unit files.
    SystemdAnalyze,
    /// A PostgreSQL server and its client.
    Postgres,
    /// PostgreSQL versions other than the system's. See [`postgres_of`](super::postgres_of).
    PostgresVersions,
    /// A Kafka broker.
    Kafka,
    /// Debezium's PostgreSQL connector in Kafka Connect.
    Debezium,
    /// Apicurio Registry.
    Apicurio,
    /// Compiling and testing the `kerberos` feature: Cyrus SASL with its GSSAPI module, `kinit`, and a KDC.
    Kerberos,
    /// Python with `venv`, for the reference signer of MSK tokens.
    Python,
    /// Chromium, for the status page.
    Chromium,
    /// Valgrind, for instruction counts.
    Valgrind,
    /// The load tool for HTTP.
    Wrk,
    /// The linter for Lua.
    Luacheck,
    /// The program `kill`.
    Procps,
    /// Git, which lists the files that the packages include.
    Git,
    /// The PgBouncer connection pooler.
    PgBouncer,
    /// namastack outbox, and a JDK to compile an application for it.
    Namastack,
    /// A JDK, Maven and Checkstyle, for the Java example.
    Java,
}

/// Installs only the Debian packages. A command calls it at its start, while its user can still answer sudo.
///
/// # Errors
///
/// [`Error::Missing`] if they cannot be installed.
pub fn install_system_packages(needs: &[Need]) -> Result<()> {
    let packages = missing_packages(needs);
    if packages.is_empty() { Ok(()) } else { install_packages(&packages, needs) }
}

/// Installs any missing packages and jars.
pub(super) fn install_dependencies(needs: &[Need]) -> Result<()> {
    install_system_packages(needs)?;
    let programs = [
        (Need::Kafka, &KAFKA),
        (Need::Debezium, &DEBEZIUM),
        (Need::Namastack, &NAMASTACK),
        (Need::Apicurio, &APICURIO),
        (Need::Java, &CHECKSTYLE),
    ];
    for (need, jars) in programs {
        if needs.contains(&need) {
            jars.download()?;
        }
    }
    Ok(())
}

/// Returns the directory of Kafka's jars.
#[must_use]
pub fn kafka_jars() -> PathBuf {
    KAFKA.jars()
}

/// Returns a command that runs the Kafka tool with the given main class in a small, fast-starting JVM.
///
/// # Errors
///
/// [`Error::Io`] if the jars have not been downloaded. See [`install`](super::install()).
pub fn kafka_tool(class: &str) -> Result<Command> {
    let mut command = Command::new("java");
    command.args(java_arguments(SMALL_JVM, class)?);
    Ok(command)
}

/// Returns the class path of namastack outbox and its dependencies.
///
/// # Errors
///
/// [`Error::Io`] if the jars have not been downloaded. See [`install`](super::install()).
pub fn namastack_class_path() -> Result<String> {
    NAMASTACK.class_path()
}

/// JVM options that trade peak performance for fast startup and low memory use.
pub(super) const SMALL_JVM: &[&str] =
    &["-Xms64m", "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"];

/// Returns the `java` arguments that run a Kafka class with the `jvm` options. The caller appends the class's
/// arguments.
pub(super) fn java_arguments(jvm: &[&str], class: &str) -> Result<Vec<String>> {
    let archive = kafka_archive();
    let mut arguments: Vec<String> = jvm.iter().map(|&option| option.to_owned()).collect();
    if archive.is_file() {
        // The JVM silently ignores an archive from another Java version.
        arguments.extend([format!("-XX:SharedArchiveFile={}", archive.display()), "-Xlog:disable".to_owned()]);
    }
    arguments.extend(["-cp".to_owned(), KAFKA.class_path()?, class.to_owned()]);
    Ok(arguments)
}

/// The environment variable that overrides the directory of PostgreSQL's binaries.
pub const PROGRAMS_VARIABLE: &str = "WALPOST_POSTGRES_BIN";

/// Returns the directory of PostgreSQL's binaries: [`PROGRAMS_VARIABLE`] if set, else Debian's newest version, else the
/// directory that `pg_config` reports.
pub(super) fn postgres_programs() -> Option<PathBuf> {
    std::env::var_os(PROGRAMS_VARIABLE).map(PathBuf::from).or_else(installed_programs)
}

/// Returns the real `psql` binary. The `psql` on Debian's `PATH` is a Perl wrapper that takes three times as long as a
/// query.
pub(super) fn psql_program() -> PathBuf {
    let installed = installed_programs().map(|dir| dir.join("psql"));
    installed.filter(|program| program.is_file()).unwrap_or_else(|| "psql".into())
}

/// Returns the PgBouncer binary. Debian puts it in `/usr/sbin`, which is only on root's `PATH`.
pub(super) fn pgbouncer_program() -> &'static Path {
    let debian = Path::new("/usr/sbin/pgbouncer");
    if debian.is_file() { debian } else { Path::new("pgbouncer") }
}

fn installed_programs() -> Option<PathBuf> {
    let has_server = |dir: &PathBuf| dir.join("postgres").is_file() && dir.join("initdb").is_file();
    let version = |dir: &Path| dir.file_name()?.to_str()?.parse::<u32>().ok();
    let entries = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|entry| entry.path());
    let mut installed: Vec<(u32, PathBuf)> =
        entries.filter_map(|dir| Some((version(&dir)?, dir.join("bin")))).filter(|(_, bin)| has_server(bin)).collect();
    installed.sort();
    let newest = installed.pop().map(|(_, bin)| bin);
    newest.or_else(|| {
        let output = Command::new("pg_config").arg("--bindir").output().ok()?;
        Some(PathBuf::from(String::from_utf8(output.stdout).ok()?.trim())).filter(has_server)
    })
}

/// Returns the path of the broker's class data sharing archive, which halves its startup time.
pub(super) fn kafka_archive() -> PathBuf {
    KAFKA.dir().join("classes.jsa")
}

/// Returns the Debian packages whose programs are missing.
fn missing_packages(needs: &[Need]) -> Vec<&'static str> {
    let mut missing = Vec::new();
    let mut require = |is_installed: bool, package| {
        if !is_installed && !missing.contains(&package) {
            missing.push(package);
        }
    };
    for need in needs {
        match need {
            Need::Build => {
                require(["cc", "c++", "make"].into_iter().all(is_program), "build-essential");
                require(is_program("pkg-config"), "pkg-config");
                require(Path::new("/usr/include/openssl/ssl.h").is_file() || has_openssl_by_pkg_config(), "libssl-dev");
            }
            Need::Vendored => require(has_perl_modules(), "perl"),
            Need::Packaging => require(["dpkg-shlibdeps", "strip"].into_iter().all(is_program), "dpkg-dev"),
            Need::Buildah => require(is_program("buildah"), "buildah"),
            Need::Debootstrap => require(Path::new("/usr/sbin/debootstrap").is_file(), "debootstrap"),
            Need::SystemdAnalyze => require(is_program("systemd-analyze"), "systemd"),
            Need::Postgres => {
                require(postgres_programs().is_some(), "postgresql");
                require(is_program("psql"), "postgresql-client");
                require(is_program("openssl"), "openssl");
                require(is_program("setpriv"), "util-linux");
            }
            Need::PostgresVersions => {
                require(is_program("java"), "default-jre-headless");
                require(is_program("mvn"), "maven");
                require(is_program("unzip"), "unzip");
                require(is_program("xz"), "xz-utils");
            }
            Need::Kafka => {
                require(is_program("java"), "default-jre-headless");
                require(KAFKA.are_downloaded() || is_program("mvn"), "maven");
                require(is_program("openssl"), "openssl");
                require(is_program("setpriv"), "util-linux");
            }
            Need::Kerberos => {
                require(Path::new("/usr/include/sasl/sasl.h").is_file(), "libsasl2-dev");
                require(has_gssapi_module(), "libsasl2-modules-gssapi-mit");
                require(is_program("kinit"), "krb5-user");
                require(Path::new("/usr/sbin/krb5kdc").is_file(), "krb5-kdc");
                require(Path::new("/usr/sbin/kadmin.local").is_file(), "krb5-admin-server");
            }
            Need::Python => {
                let python = Command::new("python3").args(["-c", "import ensurepip"]).stderr(Stdio::null()).status();
                require(python.is_ok_and(|status| status.success()), "python3-venv");
            }
            Need::Chromium => require(is_program("chromium"), "chromium"),
            Need::Luacheck => require(is_program("luacheck"), "lua-check"),
            Need::Procps => require(is_program("kill"), "procps"),
            Need::Git => require(is_program("git"), "git"),
            Need::Wrk => require(is_program("wrk"), "wrk"),
            Need::Valgrind => require(is_program("valgrind"), "valgrind"),
            Need::PgBouncer => {
                require(pgbouncer_program().is_file() || is_program("pgbouncer"), "pgbouncer");
                require(is_program("setpriv"), "util-linux");
            }
            Need::Namastack | Need::Java => {
                require(is_program("javac") && is_program("jar"), "default-jdk-headless");
                require(is_program("mvn"), "maven");
            }
            Need::Debezium | Need::Apicurio => {
                let jars = if *need == Need::Debezium { &DEBEZIUM } else { &APICURIO };
                require(is_program("java"), "default-jre-headless");
                require(jars.are_downloaded() || is_program("mvn"), "maven");
                require(is_program("setpriv"), "util-linux");
            }
        }
    }
    missing
}

pub(super) fn is_program(name: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(name).is_file()))
}

/// Checks for modules that OpenSSL's configure script loads and Debian's minimal Perl lacks.
fn has_perl_modules() -> bool {
    let modules = ["-MIPC::Cmd", "-MFindBin", "-MFile::Compare", "-e1"];
    Command::new("perl").args(modules).stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}

fn has_gssapi_module() -> bool {
    let libraries = fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    libraries.chain(["/usr/lib", "/usr/lib64"].map(PathBuf::from)).any(|dir| dir.join("sasl2/libgssapiv2.so").exists())
}

fn has_openssl_by_pkg_config() -> bool {
    Command::new("pkg-config").args(["--exists", "openssl"]).status().is_ok_and(|status| status.success())
}

fn install_packages(packages: &[&'static str], needs: &[Need]) -> Result<()> {
    let fail = |reason: &str| Err(Error::Missing { packages: packages.to_vec(), reason: reason.to_owned() });
    if !is_program("apt-get") {
        return fail("apt-get is not available");
    }
    let use_sudo = !is_root()?;
    if use_sudo && !can_sudo() {
        return fail("installing them requires root, or sudo and a terminal");
    }
    eprintln!("installing Debian packages: {}", packages.join(" "));
    let update = apt_get(use_sudo, &["update"]);
    let installed = update.and_then(|()| {
        let install = ["install", "--yes", "--no-install-recommends"];
        apt_get(use_sudo, &[&install[..], packages].concat())
    });
    if let Err(error) = installed {
        return fail(&format!("apt-get cannot install them ({error})"));
    }
    if packages.contains(&"pgbouncer") {
        disable_service(use_sudo, "pgbouncer")?;
    }
    match missing_packages(needs) {
        none if none.is_empty() => Ok(()),
        packages => {
            Err(Error::Missing { packages, reason: "their programs were not found after apt-get ran".to_owned() })
        }
    }
}

/// Runs `apt-get update`.
pub(super) fn update_package_lists() -> Result<()> {
    apt_get(!is_root()?, &["update"])
}

/// Lets sudo ask for the password, which it remembers for the next commands.
fn can_sudo() -> bool {
    let status = Command::new("sudo").arg("true").status();
    status.is_ok_and(|status| status.success())
}

/// Stops and disables the system service that Debian starts when it installs a package. Both commands work with and
/// without systemd.
fn disable_service(use_sudo: bool, name: &str) -> Result<()> {
    run(as_root(use_sudo, &["/usr/sbin/invoke-rc.d", name, "stop"]), &format!("invoke-rc.d {name} stop"))?;
    run(as_root(use_sudo, &["/usr/sbin/update-rc.d", name, "disable"]), &format!("update-rc.d {name} disable"))?;
    Ok(())
}

/// Returns a command that passes `arguments` to `env` as root.
fn as_root(use_sudo: bool, arguments: &[&str]) -> Command {
    let mut command = Command::new(if use_sudo { "sudo" } else { "env" });
    if use_sudo {
        command.args(["-n", "env"]);
    }
    command.args(arguments);
    command
}

fn apt_get(use_sudo: bool, arguments: &[&str]) -> Result<()> {
    let apt_get = ["DEBIAN_FRONTEND=noninteractive", "apt-get", "-q", "-o", "DPkg::Lock::Timeout=300"];
    run(as_root(use_sudo, &[&apt_get, arguments].concat()), &format!("apt-get {}", arguments.join(" "))).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_programs_on_the_path() {
        assert!(is_program("sh"));
        assert!(!is_program("no-such-program-anywhere"));
    }

    #[test]
    fn no_needs_require_no_packages() {
        assert!(missing_packages(&[]).is_empty());
    }
}
