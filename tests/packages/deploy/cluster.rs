//! Installs, upgrades and rolls back the chart on a real API server with its controllers, while events are written.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Ended, Says as _};
use walpost_testkit::servers::Tool;

use super::helm::CHART;
use super::kubelet::Kubelet;
use super::repository;
use crate::support::process::Process;
use crate::support::rig::{LIMIT, WALPOST, eventually};

struct Cluster {
    kubelet: Kubelet,
    shop: Ordinary,
    values: Value,
    /// The number of events so far. Each has its number as its payload.
    written: usize,
    is_writing: bool,
}

impl Cluster {
    fn install(mode: Mode) -> Self {
        let shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        let kubelet = Kubelet::start();
        kubelet.kubectl("create namespace test");
        kubelet.kubectl("label namespace test pod-security.kubernetes.io/enforce=restricted");
        let mut values = json!({
            "config": {
                "source": { "mode": format!("{mode:?}"), "url": shop.url(Role::Relay) },
                "outbox": [{ "table": "public.outbox", "layout": "debezium", "topic": shop.topic("{route}") }],
                "sink": { "kafka": { "bootstrap.servers": shop.kafka.bootstrap() } },
                "log": { "format": "text" },
            },
            "init": {
                "enabled": true,
                "args": ["--with-outbox"],
                "extraEnv": [{ "name": "WALPOST_SOURCE__URL", "value": shop.url(Role::Owner) }],
            },
            "serviceAccount": { "create": true },
            "minReadySeconds": 0,
        });
        if mode == Mode::Poll {
            values["config"]["poll"] = json!({ "columns": { "id": "walpost_id" } });
        }
        let mut cluster = Self { kubelet, shop, values, written: 0, is_writing: true };
        cluster.deploy("install --wait");
        cluster
    }

    /// Keeps the pods and the writer going until a condition holds.
    fn run_until(&mut self, what: &str, mut is_done: impl FnMut(&Kubelet) -> bool) {
        eventually(what, || {
            self.kubelet.sync();
            if self.is_writing {
                self.shop.insert(ROUTE, "Changed", &self.written.to_string()).unwrap();
                self.written += 1;
            }
            is_done(&self.kubelet)
        });
    }

    fn try_helm(&mut self, line: &str) -> Process {
        let mut command = self.kubelet.server.command(Tool::HELM).unwrap();
        command.args(line.split(' ')).current_dir(repository(""));
        let mut helm = Process::start(command);
        self.run_until(line, |_| helm.has_exited());
        helm
    }

    fn helm(&mut self, line: &str) -> String {
        let mut helm = self.try_helm(line);
        assert!(helm.succeeds(), "{:?}", self.kubelet.exited.last());
        helm.log()
    }

    fn deploy(&mut self, action: &str) -> String {
        let path = self.shop.write_secret("values.yaml", &self.values.to_string()).unwrap();
        self.helm(&format!("{action} orders {CHART} -f {}", path.display()))
    }

    /// Runs a command in a Job, as the manual says.
    fn job(&mut self, arguments: &str) -> Ended {
        let path = self.shop.walpost.folder().join("job.yaml");
        let printed = self.deploy(&format!("template -s templates/job.yaml --set job.args={{{arguments}}}"));
        // Helm logs a line first.
        fs::write(&path, printed.split_once("---").unwrap().1).unwrap();
        self.kubelet.exited.clear();
        self.kubelet.kubectl(&format!("create -f {}", path.display()));
        self.run_until(arguments, |kubelet| !kubelet.exited.is_empty());
        self.kubelet.exited.remove(0)
    }

    /// The old pods must survive a restart during a rollout that a mistyped user has stopped.
    fn make_a_mistake_and_roll_back(&mut self) {
        let url = self.shop.url(Role::Relay).replace("//walpost:", "//walpots:");
        self.deploy(&format!("upgrade --set-string config.source.url={url}"));
        self.run_until("a failed pod", |kubelet| kubelet.exited.iter().any(|ended| ended.log.says("walpots")));
        self.kubelet.kill_all();
        self.run_until("the restart", |_| true);
        self.assert_delivered();
        self.helm("rollback --wait orders");
    }

    #[track_caller]
    fn assert_delivered(&self) {
        self.shop.call(&["wait", "--timeout", "50s"]).unwrap().assert_success();
        let mut consumer = self.shop.consumer(ROUTE).unwrap();
        let numbers = consumer.read_to_end(LIMIT).unwrap().iter().map(|record| record.value_text().parse().unwrap());
        let mut seen = BTreeSet::new();
        let first_deliveries: Vec<usize> = numbers.filter(|number| seen.insert(*number)).collect();
        assert_eq!(first_deliveries, Vec::from_iter(0..self.written));
    }
}

#[test]
#[ignore = "slow: runs a Kubernetes control plane"]
fn wal_mode_survives_a_mistake_and_an_added_outbox_and_says_that_its_slot_remains() {
    let mut cluster = Cluster::install(Mode::Wal);
    cluster.make_a_mistake_and_roll_back();

    cluster.shop.create_topic("parcel").unwrap();
    let outbox = json!({ "table": "public.shipping", "topic": cluster.shop.topic("parcel") });
    cluster.values["config"]["outbox"].as_array_mut().unwrap().push(outbox);
    // An upgrade must not run this.
    cluster.values["job"]["args"] = json!(["unknown"]);
    cluster.deploy("upgrade");
    let insert = format!("INSERT INTO shipping ({}) VALUES ('parcel', 1, 'T', '1')", Mode::Wal.columns());
    cluster.shop.sql(Role::Application, &insert).unwrap();
    cluster.deploy("upgrade --wait");
    cluster.is_writing = false;
    cluster.job("wait").assert_success();
    assert_eq!(cluster.shop.consumer("parcel").unwrap().read_to_end(LIMIT).unwrap().len(), 1);
    cluster.assert_delivered();

    cluster.kubelet.kubectl("scale deployment/orders-walpost --replicas=0");
    cluster.run_until("the pods to stop", |kubelet| {
        !kubelet.kubectl("get pods -l app.kubernetes.io/name=walpost").contains("orders")
    });
    cluster.job("status").assert_said(10, &["[slot_inactive]"]);
    cluster.job("remove,--yes").assert_success();
    assert!(cluster.helm("uninstall orders").contains("slot-retains-wal"));
}

#[test]
#[ignore = "slow: runs a Kubernetes control plane"]
fn poll_mode_survives_a_mistake_and_rolls_out_another_key() {
    let mut cluster = Cluster::install(Mode::Poll);
    cluster.make_a_mistake_and_roll_back();
    // A mistake in a shared setting must not stop the old pods either.
    for (has_hook, refusal) in [(false, "strategy.type=Recreate"), (true, "pre-upgrade")] {
        let values = format!("--reuse-values --set config.sink.type=kafak,init.enabled={has_hook}");
        let log = cluster.try_helm(&format!("upgrade orders {CHART} {values}")).log();
        assert!(log.contains(refusal), "{log}");
        cluster.assert_delivered();
    }
    // Both columns have the same value, so the order stays visible.
    cluster.values["config"]["outbox"][0]["key_column"] = json!("type");
    let notes = cluster.deploy("upgrade --wait");
    assert!(notes.contains("helm rollback"), "{notes}");
    cluster.is_writing = false;
    cluster.job("wait").assert_success();
    cluster.shop.configure(|config| config.outbox_key("key_column", "'type'")).unwrap();
    cluster.assert_delivered();
}
