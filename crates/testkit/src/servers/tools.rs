//! Installs command-line tools from conda-forge, PyPI, Go modules or Debian, each into its own directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cache::lock;
use super::install::{install_dependencies, is_program};
use super::process::run;
use super::scratch::{create_dir, write_file};
use super::toolchains::Toolchain;
use super::{Error, Need, Result, Scratch, services_folder};

/// A program that checks the project's files or the relay's output.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    source: Source,
    package: &'static str,
    program: &'static str,
    /// Further requirements for pip.
    also: &'static [&'static str],
    /// The interpreter of a package from PyPI, instead of the one on the `PATH`.
    python: Option<&'static Self>,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    /// This version from conda-forge.
    Conda(&'static str),
    /// This version from PyPI.
    PyPi(&'static str),
    /// This version of a Go package, which is compiled.
    Go { path: &'static str, version: &'static str },
    /// Debian's package. It is only unpacked, because installing it would start a service on all interfaces.
    Debian,
}

impl Tool {
    /// The Prometheus server.
    pub(super) const PROMETHEUS: Self = Self::new(Source::Debian, "prometheus");
    /// Checks and tests Prometheus rules.
    pub const PROMTOOL: Self = Self { program: "promtool", ..Self::PROMETHEUS };
    /// Lints and renders Helm charts.
    pub const HELM: Self = Self { program: "helm", ..Self::new(Source::Conda("4.2.0"), "kubernetes-helm") };
    pub(super) const ETCD: Self = Self::new(Source::Conda("3.4.16"), "etcd");
    pub(super) const API_SERVER: Self =
        Self { program: "kube-apiserver", ..Self::new(Source::Conda("1.34.3"), "kubernetes-server") };
    pub(super) const CONTROLLER_MANAGER: Self = Self { program: "kube-controller-manager", ..Self::API_SERVER };
    /// The Kubernetes client.
    pub const KUBECTL: Self = Self { program: "kubectl", ..Self::new(Source::Conda("1.34.3"), "kubernetes-client") };
    /// Runs Kubernetes in Docker.
    pub const KIND: Self = Self { program: "kind", ..Self::new(Source::Conda("0.31.0"), "kubernetes-kind") };
    /// Builds the manual's site.
    pub const MDBOOK: Self = Self::new(Source::Conda("0.5.2"), "mdbook");
    /// Records terminal sessions.
    pub const VHS: Self = Self::new(Source::Conda("0.10.0"), "vhs");
    /// Lints the workflows of GitHub Actions.
    pub const ACTIONLINT: Self = Self::new(Source::Conda("1.7.12"), "actionlint");
    /// Parses Compose files, which needs no Docker daemon.
    pub const COMPOSE: Self = Self::new(Source::Conda("5.5.1"), "docker-compose");
    /// Validates manifests against the Kubernetes schemas that it bundles.
    pub const KUBERNETES_VALIDATE: Self = Self::new(Source::PyPi("1.37.0"), "kubernetes-validate");
    /// Validates TOML against a JSON Schema. Even Better TOML is built on it.
    pub const TAPLO: Self = Self::new(Source::PyPi("0.9.3"), "taplo");
    /// Lints JavaScript, and checks its types.
    pub const DENO: Self = Self::new(Source::PyPi("2.9.10"), "deno");
    /// Python with Confluent's deserializers, and protoc.
    pub const CONFLUENT_PYTHON: Self = Self {
        program: "python",
        also: &["confluent-kafka[avro,json,protobuf,schemaregistry]", "grpcio-tools==1.86.1"],
        ..Self::new(Source::PyPi("2.16.2"), "confluent-kafka")
    };
    /// Python with the CloudEvents SDK.
    pub const CLOUDEVENTS_PYTHON: Self = Self { program: "python", ..Self::new(Source::PyPi("2.2.0"), "cloudevents") };
    /// Lints Python.
    pub const RUFF: Self = Self::new(Source::PyPi("0.17.8"), "ruff");
    /// Python with OpenTelemetry's protobuf definitions.
    pub const OTLP_PYTHON: Self =
        Self { program: "python", ..Self::new(Source::PyPi("1.46.2"), "opentelemetry-proto") };
    /// Python with the reference library of Standard Webhooks, and a type checker.
    pub const WEBHOOK_PYTHON: Self =
        Self { program: "python", also: &["mypy==2.5.0"], ..Self::new(Source::PyPi("1.4.2"), "standardwebhooks") };
    /// The RabbitMQ server. Erlang and the other programs are in the same directory.
    pub const RABBITMQ: Self = Self::new(Source::Conda("4.2.5"), "rabbitmq-server");
    /// The NATS server. Debian's is too old for atomic batches.
    pub const NATS_SERVER: Self =
        Self::new(Source::Go { path: "github.com/nats-io/nats-server/v2", version: "2.15.3" }, "nats-server");
    /// The command-line client of NATS, with its load tool.
    pub const NATS: Self = Self::new(Source::Go { path: "github.com/nats-io/natscli/nats", version: "0.5.0" }, "nats");
    /// The Redis server. Debian's is too old for `WAITAOF`.
    pub const REDIS: Self = Self::new(Source::Conda("8.8.0"), "redis-server");
    /// A web server, to stand before a webhook's receiver.
    pub const NGINX: Self = Self { program: "../sbin/nginx", ..Self::new(Source::Conda("1.30.0"), "nginx") };
    /// An HTTP proxy.
    pub const TINYPROXY: Self = Self { program: "tinyproxy", ..Self::new(Source::Debian, "tinyproxy-bin") };
    /// The load tool of Redis.
    pub const REDIS_BENCHMARK: Self = Self { program: "redis-benchmark", ..Self::REDIS };
    /// The command-line client of Redis.
    pub const REDIS_CLI: Self = Self { program: "redis-cli", ..Self::REDIS };
    /// The command-line client of AWS.
    pub const AWS: Self = Self { program: "aws", ..Self::new(Source::PyPi("1.46.3"), "awscli") };
    /// An HTTP client.
    pub const CURL: Self = Self::new(Source::Conda("8.23.0"), "curl");
    /// Edits JSON.
    pub const JQ: Self = Self::new(Source::Conda("1.8.2"), "jq");
    /// A stand-in for SNS. Its extra `server` would also install what all other services of AWS need.
    pub const MOTO: Self =
        Self { program: "moto_server", also: &["flask", "flask-cors"], ..Self::new(Source::PyPi("5.2.7"), "moto") };
    /// Python with Google's own publisher and subscriber for Pub/Sub.
    pub const PUBSUB_PYTHON: Self =
        Self { program: "python", ..Self::new(Source::PyPi("2.44.1"), "google-cloud-pubsub") };
    pub(super) const JAVA: Self = Self { program: "java", ..Self::new(Source::Conda("25.0.2"), "openjdk") };
    pub(super) const NODE: Self = Self { program: "node", ..Self::new(Source::Conda("26.10.0"), "nodejs") };
    pub(super) const PYTHON: Self = Self::new(Source::Conda("3.15.1"), "python");
    /// Patroni runs as PostgreSQL's account, which cannot use a Python that is installed in root's home directory.
    pub(super) const PATRONI: Self = Self {
        also: &["patroni[etcd3,psycopg2-binary]"],
        python: Some(&Self::PYTHON),
        ..Self::new(Source::PyPi("4.1.6"), "patroni")
    };
    pub(super) const PATRONICTL: Self = Self { program: "patronictl", ..Self::PATRONI };
    /// Unlike the archive from Maven, this package has `pg_basebackup`, `pg_rewind` and `pg_controldata`.
    pub(super) const POSTGRES_18: Self = Self { program: "postgres", ..Self::new(Source::Conda("18.6"), "postgresql") };

    const fn new(source: Source, package: &'static str) -> Self {
        Self { source, package, program: package, also: &[], python: None }
    }

    /// Returns a command for the program, and installs it first if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the installation does. Packages from conda-forge need `micromamba` on the `PATH`.
    pub fn command(self) -> Result<Command> {
        self.path().map(Command::new)
    }

    pub(crate) fn path(self) -> Result<PathBuf> {
        if matches!(self.source, Source::Debian) && !is_program("apt-get") {
            return self.on_search_path();
        }
        let (version, programs) = match self.source {
            Source::Conda(version) | Source::PyPi(version) | Source::Go { version, .. } => (version, "bin"),
            Source::Debian => ("debian", "usr/bin"),
        };
        let root = services_folder().join(format!("{}-{version}", self.package));
        // Written last, so that an interrupted installation is repeated.
        let marker = root.join("installed");
        if !marker.exists() {
            let _lock = lock(self.package)?;
            // Another test may have installed it while this one waited for the lock.
            if !marker.exists() {
                eprintln!("installing {}", self.package);
                self.install(&root)?;
                write_file(&marker, "")?;
            }
        }
        Ok(root.join(programs).join(self.program))
    }

    /// Finds a Debian package's program on a system without apt.
    fn on_search_path(self) -> Result<PathBuf> {
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        let mut candidates = std::env::split_paths(&search_path).map(|directory| directory.join(self.program));
        candidates.find(|path| path.is_file()).ok_or_else(|| Error::Refused {
            doing: format!("cannot install {}", self.package),
            answer: format!("this system has no apt-get; put {} on the PATH", self.program),
        })
    }

    fn interpreter(self) -> Result<PathBuf> {
        if let Some(python) = self.python {
            return python.path();
        }
        install_dependencies(&[Need::Python])?;
        Toolchain::PYTHON.program()
    }

    fn install(self, root: &Path) -> Result<()> {
        if root.exists() {
            fs::remove_dir_all(root).map_err(Error::io(format_args!("remove the incomplete {}", root.display())))?;
        }
        let package = self.package;
        match self.source {
            Source::Conda(version) => {
                if !is_program("micromamba") {
                    let answer = "it needs micromamba on the PATH (mamba.readthedocs.io)".to_owned();
                    return Err(Error::Refused { doing: format!("cannot install {package}"), answer });
                }
                // All of micromamba's installations share one cache of packages.
                let _lock = lock("micromamba")?;
                let create = ["create", "-q", "-y", "-c", "conda-forge", &format!("{package}=={version}"), "-p"];
                call("micromamba", |micromamba| micromamba.args(create).arg(root))
            }
            Source::PyPi(version) => {
                let python = self.interpreter()?;
                call(python, |python| python.args(["-m", "venv"]).arg(root))?;
                let install = ["install", "--quiet", &format!("{package}=={version}")];
                call(root.join("bin/pip"), |pip| pip.args(install).args(self.also))
            }
            Source::Go { path, version } => {
                let mut go = Command::new(Toolchain::GO.program()?);
                go.env("GOTOOLCHAIN", "local").env("GOBIN", root.join("bin"));
                go.args(["install", &format!("{path}@v{version}")]);
                run(go, &format!("go install {path}")).map(drop)
            }
            Source::Debian => unpack_debian_package(package, root),
        }
    }
}

/// Downloads and unpacks a package. It fetches package lists of its own, because only root may update the system's.
fn unpack_debian_package(package: &str, root: &Path) -> Result<()> {
    let lists = Scratch::new("lists")?;
    create_dir(&lists.path().join("partial"))?;
    let downloads = Scratch::new("download")?;
    apt_get(&["update"], lists.path(), downloads.path())?;
    apt_get(&["download", package], lists.path(), downloads.path())?;
    if package == Tool::PROMTOOL.package {
        // Only Debian 13 and later have this package.
        let _ = apt_get(&["download", "promtool"], lists.path(), downloads.path());
    }
    create_dir(root)?;
    for file in fs::read_dir(downloads.path()).map_err(Error::io("list the downloaded packages"))?.flatten() {
        call("dpkg-deb", |dpkg| dpkg.arg("-x").arg(file.path()).arg(root))?;
    }
    Ok(())
}

fn apt_get(arguments: &[&str], lists: &Path, downloads: &Path) -> Result<()> {
    let mut apt = Command::new("apt-get");
    apt.arg("-o").arg(format!("Dir::State::Lists={}", lists.display()));
    apt.args(["-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache="]);
    apt.args(arguments).current_dir(downloads);
    run(apt, &format!("apt-get {}", arguments.join(" "))).map(drop)
}

/// Runs a program with the arguments that `prepare` adds.
fn call(program: impl AsRef<Path>, prepare: impl FnOnce(&mut Command) -> &mut Command) -> Result<()> {
    let mut command = Command::new(program.as_ref());
    let what = format!("{:?}", prepare(&mut command));
    run(command, &what).map(drop)
}
