//! Downloads Java programs with Maven and caches them.
//!
//! Each program lists its artifacts with pinned versions. Programs never share jars, so the broker and the connector
//! each run with the dependencies that they were tested with.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::cache::{lock, services_folder};
use super::process::{run, tail};
use super::scratch::{create_dir, write_file};
use super::{Error, Result};

/// Kafka and its logging backend. Update these versions together.
pub(super) const KAFKA: Jars = Jars {
    name: "kafka",
    version: "4.4.0",
    size: "54 MB",
    artifacts: &[
        "org.apache.kafka:kafka_2.13:4.4.0",
        "org.apache.kafka:kafka-tools:4.4.0",
        "org.apache.logging.log4j:log4j-slf4j-impl:2.25.3",
        "org.apache.logging.log4j:log4j-core:2.25.3",
    ],
};

/// An older Kafka, which many teams still run.
pub(super) const KAFKA_3: Jars = Jars {
    name: "kafka",
    version: "3.5.2",
    size: "45 MB",
    artifacts: &["org.apache.kafka:kafka_2.13:3.5.2", "org.slf4j:slf4j-simple:1.7.36"],
};

/// Kafka Connect and the connector. slf4j is pinned because the version that the Kafka client selects would log
/// nothing.
pub(super) const DEBEZIUM: Jars = Jars {
    name: "debezium",
    version: "3.8.0.Final",
    size: "41 MB",
    artifacts: &[
        "org.apache.kafka:connect-runtime:4.3.1",
        "org.apache.kafka:connect-json:4.3.1",
        "io.debezium:debezium-api:3.8.0.Final",
        "io.debezium:debezium-connector-postgres:3.8.0.Final",
        "org.slf4j:slf4j-api:2.0.17",
        "org.apache.logging.log4j:log4j-slf4j2-impl:2.25.3",
        "org.apache.logging.log4j:log4j-core:2.25.3",
    ],
};

/// namastack outbox with Spring Boot and the Kafka client. slf4j is pinned for the same reason as above.
pub(super) const NAMASTACK: Jars = Jars {
    name: "namastack",
    version: "1.6.0",
    size: "39 MB",
    artifacts: &[
        "org.springframework.boot:spring-boot-starter-jdbc:4.0.6",
        "io.namastack:namastack-outbox-starter-jdbc:1.6.0",
        "org.postgresql:postgresql:42.7.10",
        "org.apache.kafka:kafka-clients:4.4.0",
        "org.slf4j:slf4j-api:2.0.17",
    ],
};

/// Apicurio Registry's distribution, which is one archive. Maven cannot resolve that of later releases.
pub(super) const APICURIO: Jars = Jars {
    name: "apicurio",
    version: "2.3.1.Final",
    size: "101 MB",
    artifacts: &["io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all"],
};

/// Debezium Server's distribution.
pub(super) const DEBEZIUM_SERVER: Jars = Jars {
    name: "debezium-server",
    version: "3.6.1.Final",
    size: "782 MB",
    artifacts: &["io.debezium:debezium-server-dist:3.6.1.Final:tar.gz"],
};

/// A stand-in for SQS.
const ELASTICMQ: Jars = Jars {
    name: "elasticmq",
    version: "1.6.14",
    size: "40 MB",
    artifacts: &["org.elasticmq:elasticmq-server_2.13:1.6.14"],
};

/// A migration tool.
const FLYWAY: Jars = Jars {
    name: "flyway",
    version: "13.15.0",
    size: "5 MB",
    artifacts: &[
        "org.flywaydb:flyway-core:13.15.0",
        "org.flywaydb:flyway-database-postgresql:13.15.0",
        "org.postgresql:postgresql:42.7.15",
    ],
};

/// RabbitMQ's load tool.
const PERF_TEST: Jars =
    Jars { name: "perf-test", version: "2.22.1", size: "10 MB", artifacts: &["com.rabbitmq:perf-test:2.22.1"] };

/// The linter for Java.
pub(super) const CHECKSTYLE: Jars = Jars {
    name: "checkstyle",
    version: "14.6.0",
    size: "18 MB",
    artifacts: &["com.puppycrawl.tools:checkstyle:14.6.0"],
};

/// Maven's distribution.
pub(super) const MAVEN: Jars = Jars {
    name: "maven",
    version: "3.10.3",
    size: "10 MB",
    artifacts: &["org.apache.maven:apache-maven:3.10.3:tar.gz:bin"],
};

/// The log4j settings that all Java servers start with, which send the log to stdout.
pub(super) const LOGGING_TO_CONSOLE: &str = "\
status = error
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d{HH:mm:ss.SSS} %p %c{1}: %m%n
rootLogger.appenderRef.console.ref = console
";

/// Returns the class path of ElasticMQ.
///
/// # Errors
///
/// Fails if it cannot be installed.
pub fn elasticmq_class_path() -> Result<String> {
    ELASTICMQ.installed_class_path()
}

/// Returns the class path of Flyway.
///
/// # Errors
///
/// Fails if it cannot be installed.
pub fn flyway_class_path() -> Result<String> {
    FLYWAY.installed_class_path()
}

/// Returns the class path of RabbitMQ's load tool.
///
/// # Errors
///
/// Fails if it cannot be installed.
pub fn perf_test_class_path() -> Result<String> {
    PERF_TEST.installed_class_path()
}

/// Returns a class path of all files in a directory. It is sorted because a class data sharing archive is valid for one
/// class path only.
pub(super) fn class_path_of(directory: &Path) -> Result<String> {
    let entries =
        fs::read_dir(directory).map_err(Error::io(format_args!("find the jars in {}", directory.display())))?;
    let mut paths: Vec<String> = entries.flatten().map(|entry| entry.path().display().to_string()).collect();
    paths.sort();
    Ok(paths.join(":"))
}

/// A Java program and its Maven artifacts, including its logging backend.
pub(super) struct Jars {
    /// The name, which appears with the version in the directory name and in messages.
    pub(super) name: &'static str,
    pub(super) version: &'static str,
    /// The approximate download size.
    pub(super) size: &'static str,
    /// Maven coordinates, as `group:artifact:version`. A self-contained archive adds `:type:classifier`.
    pub(super) artifacts: &'static [&'static str],
}

impl Jars {
    /// Returns the program's directory, which also holds files derived from its jars.
    pub(super) fn dir(&self) -> PathBuf {
        services_folder().join(format!("{}-{}", self.name, self.version))
    }

    /// Returns whether the download is complete. The `jars` directory appears only in its last step.
    pub(super) fn are_downloaded(&self) -> bool {
        self.jars().is_dir()
    }

    pub(super) fn jars(&self) -> PathBuf {
        self.dir().join("jars")
    }

    /// Returns the value for `java -cp`.
    pub(super) fn class_path(&self) -> Result<String> {
        class_path_of(&self.jars())
    }

    pub(super) fn installed_class_path(&self) -> Result<String> {
        super::install(&[super::Need::Java])?;
        self.download()?;
        self.class_path()
    }

    /// Keeps others from changing the program's directory.
    pub(super) fn lock(&self) -> Result<File> {
        lock(&format!("{}-{}", self.name, self.version))
    }

    /// Downloads the jars unless they are cached.
    pub(super) fn download(&self) -> Result<()> {
        if self.are_downloaded() {
            return Ok(());
        }
        // Maven's local repository is not safe for concurrent downloads.
        let _lock = lock("maven")?;
        if self.are_downloaded() { Ok(()) } else { self.fetch() }
    }

    /// Downloads the jars into a temporary directory, then renames it into place.
    fn fetch(&self) -> Result<()> {
        let dir = self.dir();
        eprintln!("fetching {} {} ({}) into {}", self.name, self.version, self.size, dir.display());
        let partial = dir.join("partial");
        if partial.exists() {
            fs::remove_dir_all(&partial).map_err(Error::io(format_args!("remove {}", partial.display())))?;
        }
        create_dir(&partial)?;
        let pom = dir.join("pom.xml");
        write_file(&pom, &self.pom())?;
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "--file"]).arg(&pom).arg("dependency:copy-dependencies");
        maven.arg(format!("-DoutputDirectory={}", partial.display())).stdin(Stdio::null());
        let output = maven.output().map_err(Error::io("run mvn"))?;
        if !output.status.success() {
            // Maven prints its errors to stdout.
            let errors = tail(&String::from_utf8_lossy(&output.stdout));
            let command = "mvn dependency:copy-dependencies".to_owned();
            return Err(Error::Command { command, status: output.status, output: errors });
        }
        fs::rename(&partial, self.jars()).map_err(Error::io(format_args!("rename {}", partial.display())))
    }

    /// Unpacks a downloaded archive once, and returns the directory.
    pub(super) fn unpack(&self) -> Result<PathBuf> {
        let _lock = self.lock()?;
        let dir = self.dir();
        // Written last, so that an interrupted installation is repeated.
        let marker = dir.join("installed");
        if !marker.exists() {
            let mut tar = Command::new("tar");
            tar.arg("-xzf").arg(self.class_path()?).arg("-C").arg(&dir);
            run(tar, &format!("tar of {}", self.name))?;
            write_file(&marker, "")?;
        }
        Ok(dir)
    }

    fn pom(&self) -> String {
        let dependency = |artifact: &&str| {
            let tags = ["groupId", "artifactId", "version", "type", "classifier"].into_iter().zip(artifact.split(':'));
            let mut elements: Vec<_> = tags.map(|(tag, text)| format!("<{tag}>{text}</{tag}>")).collect();
            if elements.len() > 3 {
                let all = "<exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion>";
                elements.push(format!("<exclusions>{all}</exclusions>"));
            }
            format!("    <dependency>{}</dependency>\n", elements.concat())
        };
        let dependencies: String = self.artifacts.iter().map(dependency).collect();
        format!(
            "<project>\n  <modelVersion>4.0.0</modelVersion>\n  <groupId>walpost</groupId>\n  \
             <artifactId>{}-for-tests</artifactId>\n  <version>1</version>\n  <packaging>pom</packaging>\n  \
             <dependencies>\n{dependencies}  </dependencies>\n</project>\n",
            self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pom_lists_each_artifact_with_group_and_version() {
        let jars = Jars { name: "thing", version: "1.2", size: "little", artifacts: &["a.b:c:1.2", "d:e:3"] };
        let pom = jars.pom();
        let first = "<groupId>a.b</groupId><artifactId>c</artifactId><version>1.2</version>";
        let second = "<groupId>d</groupId><artifactId>e</artifactId><version>3</version>";
        assert!(pom.contains(first) && pom.contains(second), "{pom}");
        assert!(jars.dir().ends_with("thing-1.2"));
    }
}
