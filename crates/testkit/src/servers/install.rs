//! Finds the system's programs that the tests need, and downloads the jars.
//!
//! The checks look for programs instead of packages, so other distributions and source builds work too. Only xtask
//! installs a missing package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::jars::{APICURIO, CHECKSTYLE, DEBEZIUM, KAFKA, NAMASTACK, class_path_of};
use super::{Error, Result};

/// A set of programs that a test or a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// Active Record with its adapter for PostgreSQL, and the linter for Ruby.
    Ruby,
}

/// Fails if a package is missing, and downloads any missing jars.
pub(super) fn install_dependencies(needs: &[Need]) -> Result<()> {
    let packages = missing_packages(needs);
    if !packages.is_empty() {
        return Err(Error::Missing { packages, reason: "their programs are not on the PATH".to_owned() });
    }
    if needs.contains(&Need::Kafka) && !kafka_jars().is_dir() {
        KAFKA.download()?;
    }
    let programs = [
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

/// Returns the directory of Kafka's jars. Without Maven, those of a distribution on the `PATH` replace the download.
#[must_use]
pub fn kafka_jars() -> PathBuf {
    if KAFKA.are_downloaded() || is_program("mvn") {
        return KAFKA.jars();
    }
    directory_of("kafka-server-start.sh").map_or_else(|| KAFKA.jars(), |bin| bin.with_file_name("libs"))
}

/// Returns a command that runs the Kafka tool with the given main class in a small, fast-starting JVM.
///
/// # Errors
///
/// [`Error::Io`] if the jars have not been downloaded. See [`install`](super::install()).
pub fn kafka_tool(class: &str) -> Result<Command> {
    let mut command = Command::new("java");
    // Otherwise Java warns when a tool loads a compression library.
    command.arg("--enable-native-access=ALL-UNNAMED");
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
    arguments.extend(["-cp".to_owned(), class_path_of(&kafka_jars())?, class.to_owned()]);
    Ok(arguments)
}

/// The environment variable that overrides the directory of PostgreSQL's binaries.
pub const PROGRAMS_VARIABLE: &str = "WALPOST_POSTGRES_BIN";

/// Returns the directory of PostgreSQL's binaries: [`PROGRAMS_VARIABLE`] if set, else Debian's newest version, else the
/// version on the `PATH`, else the directory that `pg_config` reports.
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
    let on_path = directory_of("initdb").filter(has_server);
    newest.or(on_path).or_else(|| {
        let output = Command::new("pg_config").arg("--bindir").output().ok()?;
        Some(PathBuf::from(String::from_utf8(output.stdout).ok()?.trim())).filter(has_server)
    })
}

/// Returns the path of the broker's class data sharing archive, which halves its startup time.
pub(super) fn kafka_archive() -> PathBuf {
    KAFKA.dir().join("classes.jsa")
}

/// Returns the Debian packages whose programs are missing.
#[must_use]
pub fn missing_packages(needs: &[Need]) -> Vec<&'static str> {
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
                require(kafka_jars().is_dir() || is_program("mvn"), "maven");
                require(is_program("openssl"), "openssl");
                require(is_program("setpriv"), "util-linux");
            }
            Need::Kerberos => require_kerberos(&mut require),
            Need::Python => require(succeeds("python3", &["-c", "import ensurepip"]), "python3-venv"),
            Need::Ruby => {
                for (gem, package) in GEMS {
                    require(succeeds("ruby", &["-e", "gem ARGV[0]", gem]), package);
                }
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

fn require_kerberos(require: &mut impl FnMut(bool, &'static str)) {
    require(Path::new("/usr/include/sasl/sasl.h").is_file(), "libsasl2-dev");
    require(has_gssapi_module(), "libsasl2-modules-gssapi-mit");
    require(is_program("kinit"), "krb5-user");
    require(Path::new("/usr/sbin/krb5kdc").is_file(), "krb5-kdc");
    require(Path::new("/usr/sbin/kadmin.local").is_file(), "krb5-admin-server");
}

/// The gems of [`Need::Ruby`], and their packages.
const GEMS: [(&str, &str); 3] = [("activerecord", "ruby-activerecord"), ("pg", "ruby-pg"), ("rubocop", "rubocop")];

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let status = Command::new(program).args(arguments).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// Returns whether a program is on the `PATH`.
#[must_use]
pub fn is_program(name: &str) -> bool {
    directory_of(name).is_some()
}

/// Finds a program on the `PATH`, follows its links, and returns the directory in which it is installed.
fn directory_of(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let program = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|program| program.is_file())?;
    program.canonicalize().ok()?.parent().map(Path::to_owned)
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
