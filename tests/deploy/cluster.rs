//! Installs and upgrades the chart on a real API server. The test plays the kubelet and the Job controller.

use std::thread;

use serde_json::{Value, json};
use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{ApiServer, Tool, shared_kafka};

use super::helm::{CHART, Release};
use super::installation::Installation;
use super::{items, output_of};
use crate::rig::{LIMIT, eventually};
use crate::wording;

const INIT_JOB: &str = "job/orders-walpost-init";

#[track_caller]
fn call(server: &ApiServer, tool: Tool, arguments: &[&str]) -> String {
    output_of(server.command(tool).unwrap().args(arguments))
}

/// Returns the object that kubectl prints, or null if it prints none.
#[track_caller]
fn kubectl(server: &ApiServer, arguments: &[&str]) -> Value {
    call(server, Tool::KUBECTL, &[arguments, &["-o=json"]].concat()).parse().unwrap_or_default()
}

/// Asserts that the namespace admits a pod of this Deployment or Job.
fn assert_admitted(server: &ApiServer, installation: &Installation, owner: &Value) {
    let mut pod = owner["spec"]["template"].clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!("pod");
    kubectl(server, &["create", "--dry-run=server", "-f", &installation.write("pod.json", &pod.to_string())]);
}

fn complete_init_job(server: &ApiServer, installation: &mut Installation) {
    let mut job = Value::Null;
    eventually("a new init Job", || {
        job = kubectl(server, &["get", INIT_JOB, "--ignore-not-found"]);
        job.is_object() && job["status"]["succeeded"].is_null()
    });
    assert_admitted(server, installation, &job);
    installation.run_job(&job, 0, &[]);
    let time = &job["metadata"]["creationTimestamp"];
    let conditions = ["SuccessCriteriaMet", "Complete"].map(|kind| json!({ "type": kind, "status": "True" }));
    let status = json!({ "succeeded": 1, "startTime": time, "completionTime": time, "conditions": conditions });
    let patch = json!({ "status": status }).to_string();
    kubectl(server, &["patch", INIT_JOB, "--subresource=status", "--type=merge", "--patch", &patch]);
}

/// Runs `helm install` or `helm upgrade`, and returns the objects that the server then has.
fn deploy(server: &ApiServer, installation: &mut Installation, action: &str) -> Release {
    let values = installation.values_file();
    thread::scope(|scope| {
        scope.spawn(|| call(server, Tool::HELM, &[action, "orders", CHART, "-f", &values]));
        complete_init_job(server, installation);
    });
    let list = kubectl(server, &["get", "deployments,configmaps,jobs"]);
    Release(items(&list["items"]).cloned().collect())
}

/// Creates a Job for a command as the manual says, and runs it.
#[track_caller]
fn assert_job(server: &ApiServer, installation: &mut Installation, arguments: &str, exit: i32, patterns: &[&str]) {
    let values = installation.values_file();
    let setting = format!("job.args={{{arguments}}}");
    let template = ["template", "orders", CHART, "-f", &values, "-s", "templates/job.yaml", "--set", &setting];
    let manifest = installation.write("job.yaml", &call(server, Tool::HELM, &template));
    installation.run_job(&kubectl(server, &["create", "-f", &manifest]), exit, patterns);
}

#[test]
#[ignore = "slow: installs and runs a Kubernetes API server"]
fn chart_installs_upgrades_and_runs_commands_in_jobs() {
    // The installation of Helm must not count against a wait below.
    Tool::HELM.command().unwrap();
    let server = ApiServer::start().unwrap_or_else(|error| panic!("{error}"));
    kubectl(&server, &["create", "namespace", "test"]);
    kubectl(&server, &["label", "namespace", "test", "pod-security.kubernetes.io/enforce=restricted"]);
    kubectl(&server, &["create", "serviceaccount", "default"]);
    let mut installation = Installation::new("chart", shared_kafka());
    // The server lacks the Prometheus Operator's resource types.
    installation.values["podMonitor"]["enabled"] = json!(false);
    installation.values["prometheusRule"]["enabled"] = json!(false);

    let installed = deploy(&server, &mut installation, "install");
    assert_admitted(&server, &installation, installed.object("Deployment"));
    let old = installation.start_pod(&installed);
    installation.rig.insert("key", 0, 3);

    installation.values["config"]["log"]["level"] = json!("debug");
    installation.values["job"]["args"] = json!(["status"]);
    let upgraded = deploy(&server, &mut installation, "upgrade");
    assert_ne!(upgraded.pod(), installed.pod());
    assert_eq!(upgraded.0.iter().filter(|object| object["kind"] == "Job").count(), 1, "the upgrade ran job.args");
    let new = installation.start_pod(&upgraded);
    old.stop(LIMIT).unwrap().assert_success();
    installation.rig.insert("key", 3, 3);
    installation.rig.assert_delivered(Repeats::Forbidden);
    assert_job(&server, &mut installation, "status", 0, &[]);
    assert_job(&server, &mut installation, "dlq,list", 0, &[wording::DLQ_NO_MATCH]);

    new.stop(LIMIT).unwrap().assert_success();
    installation.rig.drop_slot();
    assert_job(&server, &mut installation, "status", 10, &["[slot_missing]"]);
    assert_job(&server, &mut installation, "repair,--recreate,--accept-gap,--yes", 0, &[]);
    let _repaired = installation.start_pod(&upgraded);
    installation.rig.insert("key", 6, 3);
    installation.rig.assert_delivered(Repeats::Forbidden);
}
