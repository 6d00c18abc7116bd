//! Debezium Server, the peer of the destinations other than Kafka.

use std::process::Command;

use super::install::install_dependencies;
use super::jars::DEBEZIUM_SERVER;
use super::toolchains::Toolchain;
use super::{Need, Result, dependent};

/// Returns the command that runs Debezium Server with these properties, and installs it first if necessary.
///
/// # Errors
///
/// Fails if the installation does. A missing or outdated Java needs `micromamba` on the `PATH`.
pub fn debezium_server(properties: &[(String, String)]) -> Result<Command> {
    install_dependencies(&[Need::Java])?;
    let mut java = dependent(Toolchain::JAVA.program()?);
    DEBEZIUM_SERVER.download()?;
    java.current_dir(DEBEZIUM_SERVER.unpack()?.join("debezium-server"));
    // It includes the clients of several clouds, which must not look for credentials.
    java.env("AWS_EC2_METADATA_DISABLED", "true").env("NO_GCE_CHECK", "true");
    // Quarkus resets the thread-local variables of its threads, which Java 25 allows only with this option.
    java.arg("--add-opens=java.base/java.lang=ALL-UNNAMED");
    java.args(["-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port=0", "-Dquarkus.log.level=ERROR"]);
    java.args(properties.iter().map(|(name, value)| format!("-D{name}={value}")));
    let class_path = format!("debezium-server-dist-{}-runner.jar:lib/*", DEBEZIUM_SERVER.version);
    java.args(["-cp", &class_path, "io.debezium.server.Main"]);
    Ok(java)
}
