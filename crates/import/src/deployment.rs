//! Decides which containers supply a connector's settings, and records what the files leave open.

use super::containers::Container;
use super::images::{self, Program};
use super::option_map::OptionMap;
use super::section::Section;
use super::version::Version;

/// What the containers show about the place where a connector runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Deployment {
    /// The version in the image's tag.
    pub(crate) version: Option<Version>,
    /// The name of the container.
    pub(crate) name: Option<String>,
    unread: Vec<String>,
    secrets: Vec<String>,
    ignored: Vec<String>,
    /// Other containers that could supply the settings, and that would change the result.
    alternatives: Vec<String>,
}

impl Deployment {
    fn of(container: &Container) -> Self {
        Self {
            version: images::version(&container.image),
            name: Some(container.name.clone()),
            unread: container.unread.clone(),
            secrets: container.secrets.clone(),
            ..Self::default()
        }
    }

    /// Adds the DECIDE and CHECK comments.
    pub(crate) fn report(&self, section: &mut Section) {
        let name = self.name.as_deref().unwrap_or("this connector");
        if !self.unread.is_empty() {
            let why = format!(
                "{name} also takes variables from there, which may change the brokers or the converters. Import again \
                 with that manifest, or with the output of `docker compose config`."
            );
            section.block("environment", &self.unread.join(", "), &why);
        }
        if !self.alternatives.is_empty() {
            let why = "these containers have other settings, and the files do not show which one runs the connector. \
                       Import again with only the right container.";
            section.block("containers", &self.alternatives.join(", "), why);
        }
        if !self.secrets.is_empty() {
            let secrets = self.secrets.join(", ");
            section.check(&format!("{name} also takes variables from the Secret {secrets}, which was not read."));
        }
        if !self.ignored.is_empty() {
            section.check(&format!(
                "{name} sets {}, which the debezium/connect image ignores or overwrites. This file has the values \
                 that are in effect.",
                self.ignored.join(", ")
            ));
        }
    }
}

/// The properties of a worker or of Debezium Server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Instance {
    pub(crate) file: String,
    pub(crate) options: OptionMap,
    pub(crate) deployment: Deployment,
}

/// Returns the first worker. The workers of one cluster agree on the settings that affect records.
pub(crate) fn worker(containers: &[Container]) -> Option<Instance> {
    let mut first: Option<Instance> = None;
    for container in containers {
        let Some(Program::Worker { options, ignored }) = images::program(container) else { continue };
        match &mut first {
            None => {
                let deployment = Deployment { ignored, ..Deployment::of(container) };
                first = Some(Instance { file: container.file.clone(), options, deployment });
            }
            Some(first) if !affecting_records(&first.options).eq(affecting_records(&options)) => {
                first.deployment.alternatives.push(container.name.clone());
            }
            Some(_) => {}
        }
    }
    first
}

fn affecting_records(options: &OptionMap) -> impl Iterator<Item = (&str, &str)> {
    const PREFIXES: [&str; 6] =
        ["bootstrap.servers", "key.converter", "value.converter", "header.converter", "producer.", "topic.creation."];
    options.iter().filter(|(name, _)| PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
}

/// Returns the instances of Debezium Server, given those in `application.properties` files. A container's variables
/// override the file that it mounts.
pub(crate) fn servers(containers: &[Container], mut files: Vec<Instance>) -> Vec<Instance> {
    let mut servers = Vec::new();
    let mut is_file_used = false;
    for container in containers {
        let Some(Program::Server(variables)) = images::program(container) else { continue };
        let deployment = Deployment::of(container);
        let is_complete = variables.has("debezium.source.connector.class");
        match files.as_mut_slice() {
            [file] if !is_complete || container.mounts_configuration => {
                let mut options = file.options.clone();
                options.extend(variables);
                servers.push(Instance { file: format!("{} and {}", file.file, container.file), options, deployment });
                is_file_used = true;
            }
            _ if is_complete => servers.push(Instance { file: container.file.clone(), options: variables, deployment }),
            files if variables.len() > 0 => {
                for file in files {
                    file.deployment.alternatives.push(container.name.clone());
                }
            }
            _ => {}
        }
    }
    if !is_file_used {
        servers.append(&mut files);
    }
    servers
}
