//! The documented values of the chart, pointed at test servers. Host processes stand in for the pods.

use std::fs;

use serde_json::{Value, json};
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::KafkaEndpoint;

use super::helm::{CHART, Release, SECRETS, documented_values, helm, mounted_config};
use super::{items, output_of, yaml};
use crate::support::credentials::guarded_postgres;
use crate::support::rig::{LIMIT, Rig, eventually};

pub(super) struct Installation {
    pub(super) rig: Rig,
    pub(super) values: Value,
}

impl Installation {
    /// Creates an outbox, its topics, and a role with the name of the database.
    pub(super) fn new(label: &str, kafka: &KafkaEndpoint) -> Self {
        let postgres = guarded_postgres().endpoint();
        let rig = Rig::with_tables_on(postgres, kafka, label, &["public.outbox"]);
        let name = rig.database.name();
        rig.sql(&format!("CREATE ROLE {name} LOGIN SUPERUSER PASSWORD 'first'"));
        let mut values = yaml(&documented_values()).remove(0);
        let config = &mut values["config"];
        config["source"]["url"] = json!(postgres.url_for(name, None, name));
        config["source"]["slot"] = json!(name);
        config["outbox"][0]["router"] = json!({ "route.topic.replacement": rig.outboxes[0].route() });
        config["sink"]["kafka"]["bootstrap.servers"] = json!(kafka.bootstrap());
        let installation = Self { rig, values };
        installation.set_secret("password", "first");
        installation.set_secret("token", "0123456789abcdef");
        installation
    }

    /// Writes a key of the Secret with a final line break, as an editor does.
    pub(super) fn set_secret(&self, key: &str, value: &str) {
        self.write(key, &format!("{value}\n"));
    }

    /// Writes a file and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> String {
        let path = self.rig.walpost.folder().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    pub(super) fn values_file(&self) -> String {
        self.write("values.yaml", &self.values.to_string())
    }

    pub(super) fn render(&self) -> Release {
        Release(yaml(&output_of(&mut helm(&["template", "orders", CHART, "-f", &self.values_file()]))))
    }

    /// Starts the container of a pod template. Only the paths and the HTTP address differ from those in a cluster.
    fn start(&mut self, pod: &Value, config: &str) -> Relay {
        let walpost = &mut self.rig.walpost;
        let directory = walpost.folder().to_owned();
        walpost.configure_as(&config.replace(SECRETS, directory.to_str().unwrap())).unwrap();
        walpost.set_variable("WALPOST_HTTP__LISTEN", "127.0.0.1:0");
        let container = &pod["spec"]["containers"][0];
        for variable in items(&container["env"]) {
            if let Some(key) = variable["valueFrom"]["secretKeyRef"]["key"].as_str() {
                let value = fs::read_to_string(directory.join(key)).unwrap();
                walpost.set_variable(variable["name"].as_str().unwrap(), &value);
            }
        }
        let arguments: Vec<&str> = items(&container["args"]).map(|word| word.as_str().unwrap()).collect();
        walpost.begin(&arguments).unwrap()
    }

    /// Starts a relay, and waits until it passes the pod's readiness probe.
    pub(super) fn start_pod(&mut self, release: &Release) -> Relay {
        let relay = self.start(release.pod(), release.config());
        let probe = release.pod()["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"].as_str().unwrap();
        eventually("the readiness probe", || relay.get(probe, LIMIT).unwrap().status == 200);
        relay
    }

    /// Runs a Job's container, and asserts its exit code and output.
    #[track_caller]
    pub(super) fn run_job(&mut self, job: &Value, exit: i32, patterns: &[&str]) {
        let pod = &job["spec"]["template"];
        self.start(pod, mounted_config(pod)).wait(LIMIT).unwrap().assert_said(exit, patterns);
    }
}
