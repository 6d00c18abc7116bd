//! Stands in for the scheduler and the kubelet: runs each pod's container as a host process, and reports its status.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use walpost_testkit::relay::{Config, Ended, Relay, Says as _, Walpost};
use walpost_testkit::servers::{ApiServer, Tool};

use super::helm::mounted_config;
use super::{items, output_of};
use crate::support::rig::{LIMIT, WALPOST};

pub(super) struct Kubelet {
    pub(super) server: ApiServer,
    pods: BTreeMap<String, Pod>,
    /// The containers that have exited by themselves, oldest first.
    pub(super) exited: Vec<Ended>,
}

struct Pod {
    process: Option<Relay>,
    files: Walpost,
    status: Value,
}

impl Kubelet {
    pub(super) fn start() -> Self {
        Self { server: ApiServer::start().unwrap(), pods: BTreeMap::new(), exited: Vec::new() }
    }

    #[track_caller]
    pub(super) fn kubectl(&self, line: &str) -> String {
        output_of(self.server.command(Tool::KUBECTL).unwrap().args(line.split(' ')))
    }

    /// Kills all containers. The next round starts them again, with what their volumes then hold.
    pub(super) fn kill_all(&mut self) {
        for pod in self.pods.values_mut() {
            pod.process = None;
        }
    }

    /// Makes one round over the pods.
    pub(super) fn sync(&mut self) {
        let list: Value = self.kubectl("get pods -o=json").parse().unwrap();
        for object in items(&list["items"]) {
            let name = object["metadata"]["name"].as_str().unwrap();
            if object["metadata"]["deletionTimestamp"].is_string() {
                if let Some(process) = self.pods.remove(name).and_then(|pod| pod.process) {
                    // It may have exited already.
                    let _ = process.stop(LIMIT);
                }
                self.kubectl(&format!("delete pod {name} --force --wait=false --ignore-not-found"));
            } else if ["Pending", "Running"].iter().any(|phase| object["status"]["phase"] == *phase) {
                let mut pod = self.pods.remove(name).unwrap_or_else(|| self.bind(name));
                let status = pod.run(object, &mut self.exited);
                if status != pod.status {
                    self.kubectl(&format!("patch pod {name} --subresource=status --type=merge --patch {status}"));
                    pod.status = status;
                }
                self.pods.insert(name.to_owned(), pod);
            }
        }
    }

    fn bind(&self, name: &str) -> Pod {
        let files = Walpost::new(&*WALPOST, &Config::default()).unwrap();
        let binding = json!({ "apiVersion": "v1", "kind": "Binding", "metadata": { "name": name }, "target": { "name": "node" } });
        let path = files.folder().join("binding.json");
        fs::write(&path, binding.to_string()).unwrap();
        self.kubectl(&format!("create --validate=false -f {}", path.display()));
        Pod { process: None, files, status: Value::Null }
    }
}

impl Pod {
    /// Starts or probes the container, and returns the patch for its status.
    fn run(&mut self, object: &Value, exited: &mut Vec<Ended>) -> Value {
        let container = &object["spec"]["containers"][0];
        let process = self.process.take().unwrap_or_else(|| self.start(object));
        let mut phase = "Running";
        let mut is_ready = false;
        if process.is_running() {
            if let Some(path) = container["readinessProbe"]["httpGet"]["path"].as_str() {
                is_ready = process.log().says("[http_listening]")
                    && process.get(path, LIMIT).is_ok_and(|answer| answer.status == 200);
            }
            self.process = Some(process);
        } else {
            let ended = process.wait(LIMIT).unwrap();
            if object["spec"]["restartPolicy"] == "Never" {
                phase = if ended.status.success() { "Succeeded" } else { "Failed" };
            }
            exited.push(ended);
        }
        let ready = if is_ready { "True" } else { "False" };
        json!({ "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] } })
    }

    fn start(&mut self, object: &Value) -> Relay {
        let container = &object["spec"]["containers"][0];
        self.files.configure_as(mounted_config(object)).unwrap();
        self.files.set_variable("WALPOST_HTTP__LISTEN", "127.0.0.1:0");
        for variable in items(&container["env"]) {
            self.files.set_variable(variable["name"].as_str().unwrap(), variable["value"].as_str().unwrap());
        }
        self.files.begin(&Vec::from_iter(items(&container["args"]).filter_map(Value::as_str))).unwrap()
    }
}
