//! Renders the Helm chart and validates the result.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};
use walpost_testkit::servers::Tool;

use super::{ALERTS, items, output_of, yaml};
use crate::support::manual::{assert_valid, blocks, read};
use crate::support::temp_dir::TempDir;

pub(super) const CHART: &str = "deploy/helm/walpost";

/// Where the chart mounts the Secret.
pub(super) const SECRETS: &str = "/run/secrets/walpost";

/// Sets every value that the example in the docs leaves out, and every type of configuration value.
const POLLING: &str = r#"
replicaCount: 3
config:
  name: orders
  source: { mode: poll, url: "postgres://app@postgres/app", create: true, publication: [a, b] }
  outbox:
    - table: '"Order"."Outbox"'
      router: { route.topic.replacement: "orders.${routedByValue}" }
  sink:
    kafka: { bootstrap.servers: "kafka:9092" }
    topic_creation: { default.partitions: 6 }
  limits: { in_flight_records: 5000, in_flight_bytes: 67108864 }
  http: { listen: "[::]:8080" }
  log: { level: null }
image: { tag: 20261231, digest: "sha256:0123" }
fullnameOverride: relay
init: { enabled: true, args: [--with-outbox], extraEnv: [{ name: PGAPPNAME, value: job }], secretName: owner,
        annotations: { helm.sh/hook-weight: 5 }, activeDeadlineSeconds: 90 }
job: { args: [dlq, show, 17] }
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule }]
imagePullSecrets: [{ name: registry }]
extraEnv: [{ name: PGAPPNAME, value: orders }]
extraVolumeMounts: [{ name: ca, mountPath: /etc/ca }]
extraVolumes: [{ name: ca, configMap: { name: ca } }]
serviceAccountName: orders
serviceAccount: { create: true, annotations: { role: relay } }
envFrom: [{ secretRef: { name: variables } }]
sidecars: [{ name: proxy, image: proxy }]
strategy: { type: Recreate }
podAnnotations: { team: orders }
podLabels: { team: orders }
priorityClassName: high
nodeSelector: { pool: general }
tolerations: [{ key: dedicated, operator: Exists }]
affinity: { podAntiAffinity: {} }
podMonitor: { enabled: true, labels: { release: prometheus } }
prometheusRule: { enabled: true, labels: { release: prometheus }, exclude: [WalpostRetainedWal] }
"#;

pub(super) fn documented_values() -> String {
    let page = read("docs/deploy.md");
    blocks(page.split("## Kubernetes").nth(1).unwrap(), "yaml")[0].to_owned()
}

pub(super) fn helm(arguments: &[&str]) -> Command {
    let mut helm = Tool::HELM.command().unwrap();
    helm.args(arguments);
    helm
}

/// Returns the file that a pod's first volume holds.
pub(super) fn mounted_config(pod: &Value) -> &str {
    let field = pod["spec"]["volumes"][0]["downwardAPI"]["items"][0]["fieldRef"]["fieldPath"].as_str().unwrap();
    pod["metadata"]["annotations"][field.split('\'').nth(1).unwrap()].as_str().unwrap()
}

/// The objects of a release.
pub(super) struct Release(pub(super) Vec<Value>);

impl Release {
    /// Renders a chart, and asserts that Helm, the Kubernetes schemas and the relay accept the result.
    fn checked(chart: &str, values: &str) -> Self {
        let directory = TempDir::new();
        let values = directory.write("values.yaml", values);
        output_of(&mut helm(&["lint", "--strict", chart, "-f", &values]));
        let release = Self(yaml(&output_of(&mut helm(&["template", "orders", chart, "-f", &values]))));
        // The validator has no schemas for the Prometheus Operator's resources.
        let built_in = release.0.iter().filter(|object| object["apiVersion"] != "monitoring.coreos.com/v1");
        let manifests: Vec<String> = built_in.map(Value::to_string).collect();
        let manifests = directory.write("manifests.yaml", &manifests.join("\n---\n"));
        output_of(Tool::KUBERNETES_VALIDATE.command().unwrap().args(["--strict", &manifests]));
        fs::set_permissions(directory.write("password", "secret\n"), Permissions::from_mode(0o440)).unwrap();
        assert_valid(&release.config().replace(SECRETS, directory.path().to_str().unwrap()), CHART);
        release
    }

    #[track_caller]
    pub(super) fn object(&self, kind: &str) -> &Value {
        self.0.iter().find(|object| object["kind"] == kind).unwrap_or_else(|| panic!("no {kind}"))
    }

    pub(super) fn config(&self) -> &str {
        mounted_config(self.pod())
    }

    pub(super) fn pod(&self) -> &Value {
        &self.object("Deployment")["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.pod()["spec"]["containers"][0]
    }
}

#[test]
#[ignore = "slow: installs Helm and kubernetes-validate"]
fn documented_values_give_a_hardened_relay_whose_standby_counts_as_ready() {
    let release = Release::checked(CHART, &documented_values());
    let (pod, container) = (release.pod(), release.container());
    for (probe, path) in [("livenessProbe", "/livez"), ("readinessProbe", "/livez?takeover")] {
        assert_eq!(container[probe]["httpGet"], json!({ "path": path, "port": "http" }));
    }
    assert_eq!(container["ports"], json!([{ "name": "http", "containerPort": 9464 }]));
    assert_eq!(pod["spec"]["securityContext"]["runAsUser"], 999);
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);

    let token = json!({ "name": "orders-walpost", "key": "token" });
    let variable = json!({ "name": "WALPOST_HTTP__TOKEN", "valueFrom": { "secretKeyRef": token } });
    assert!(items(&container["env"]).any(|entry| *entry == variable), "{container}");
    let monitor = &release.object("PodMonitor")["spec"];
    assert_eq!(monitor["podMetricsEndpoints"][0]["authorization"]["credentials"], token);
    for (label, value) in monitor["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&pod["metadata"]["labels"][label], value);
    }
    assert_eq!(release.object("PrometheusRule")["spec"], yaml(&read(ALERTS))[0]);
}

#[test]
#[ignore = "slow: installs Helm and kubernetes-validate"]
fn packaged_chart_renders_poll_mode_with_every_value() {
    let directory = TempDir::new();
    output_of(helm(&["package", CHART, "--destination"]).arg(directory.path()));
    let package = fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
    let release = Release::checked(package.to_str().unwrap(), POLLING);
    assert_eq!(release.object("Deployment")["spec"]["replicas"], 3);
    assert_eq!(release.container()["readinessProbe"]["httpGet"]["path"], "/readyz");
    assert_eq!(release.container()["ports"][0]["containerPort"], 8080);
    assert_eq!(release.pod()["spec"]["serviceAccountName"], "orders");
    assert_eq!(release.pod()["spec"]["topologySpreadConstraints"][0]["topologyKey"], "zone");
    assert_eq!(release.container()["image"], "walpost:20261231@sha256:0123");
    assert_eq!(release.object("Deployment")["metadata"]["name"], "relay");
    assert_eq!(release.object("Deployment")["spec"]["strategy"], json!({ "type": "Recreate" }));
    assert_eq!(release.object("ServiceAccount")["metadata"]["annotations"]["role"], "relay");
    let hook = release.object("Job");
    assert_eq!(hook["metadata"]["annotations"]["helm.sh/hook-weight"], "5");
    assert_eq!(hook["spec"]["activeDeadlineSeconds"], 90);
    for pod in [release.pod(), &hook["spec"]["template"]] {
        assert_eq!(pod["spec"]["initContainers"][0]["restartPolicy"], "Always");
        assert_eq!(pod["spec"]["containers"][0]["envFrom"][0]["secretRef"]["name"], "variables");
    }
    let job = &release.object("Job")["spec"]["template"]["spec"]["containers"][0];
    let names = items(&job["env"]).filter(|variable| variable["name"] == "PGAPPNAME");
    assert_eq!(names.map(|variable| &variable["value"]).collect::<Vec<_>>(), ["job"]);
    assert!(items(&job["volumeMounts"]).any(|mount| mount["mountPath"] == "/run/secrets/job"), "{job}");
    assert_eq!(release.0.iter().filter(|object| object.to_string().contains(r#""owner""#)).count(), 1);
    for line in ["in_flight_bytes = 67108864", r#""route.topic.replacement" = "orders.${routedByValue}""#] {
        assert!(release.config().contains(line), "{}", release.config());
    }
    assert!(release.object("PodMonitor")["spec"]["podMetricsEndpoints"][0].get("authorization").is_none());
    let rules = release.object("PrometheusRule").to_string();
    assert!(rules.contains("WalpostOldWriter") && !rules.contains("WalpostRetainedWal"), "{rules}");
}

#[test]
#[ignore = "slow: installs Helm and kubernetes-validate"]
fn each_relay_of_the_map_has_its_own_objects_and_the_shared_values() {
    let page = read("docs/several-relays.md");
    let values = blocks(&page, "yaml")[0].to_owned() + "    podMonitor: { enabled: false }\n";
    let values = values + "serviceAccountName: shared\nserviceAccount: { create: true }\n";
    let release = Release::checked(CHART, &values);
    let all = |kind: &str| Vec::from_iter(release.0.iter().filter(|object| object["kind"] == kind));
    let kinds = ["Deployment", "Job", "PodDisruptionBudget", "PodMonitor", "PrometheusRule", "ServiceAccount"];
    assert_eq!(kinds.map(|kind| all(kind).len()), [2, 2, 1, 1, 1, 2]);
    for (deployment, (name, replicas)) in all("Deployment").into_iter().zip([("eu", 2), ("us", 1)]) {
        assert_eq!(deployment["metadata"]["name"], format!("orders-walpost-{name}"));
        assert_eq!(deployment["spec"]["replicas"], replicas);
        assert_eq!(deployment["spec"]["selector"]["matchLabels"]["app.kubernetes.io/component"], name);
        let config = mounted_config(&deployment["spec"]["template"]);
        for own in [format!("name = \"{name}\""), format!("slot = \"walpost_{name}\""), format!("/shop_{name}\"")] {
            assert!(config.contains(&own), "{config}");
        }
        assert!(config.contains("kafka:9092") && config.contains("password_file"), "{config}");
    }
}

#[test]
#[ignore = "slow: installs Helm"]
fn configuration_change_replaces_the_pods() {
    let pod = |setting| Release(yaml(&output_of(&mut helm(&["template", CHART, "--set", setting])))).pod().clone();
    assert_ne!(pod("config.log.level=info"), pod("config.log.level=debug"));
}

#[test]
#[ignore = "slow: installs Helm"]
fn values_that_cannot_work_are_rejected() {
    for (setting, message) in [
        ("config.http.listen=127.0.0.1:9464", "the probes cannot reach"),
        ("config.http.listen=off", "the probes cannot reach"),
        ("secret.env.PGPASSWORD=password", "secret.env needs secret.name"),
        ("config.checkpoint.store=file,config.checkpoint.path=/var/lib/walpost/checkpoint", "needs a volume"),
        ("serviceAccount.annotations.role=relay", "needs serviceAccount.create"),
        ("replicas=3", "replicas"),
        ("relays.eu.replicas=3", "replicas"),
        ("relays.EU.replicaCount=1", "EU"),
        ("relays.eu.prometheusRule.enabled=true", "for the whole release"),
        ("relays.eu.replicaCount=1,job.args={status}", "relays.NAME.job.args"),
    ] {
        let output = helm(&["template", CHART, "--set", setting]).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(message), "{setting}: {errors}");
    }
}

#[test]
fn chart_has_the_version_of_the_relay() {
    assert_eq!(yaml(&read(format!("{CHART}/Chart.yaml")))[0]["appVersion"], env!("CARGO_PKG_VERSION"));
}

#[test]
#[ignore = "slow: installs Helm"]
fn mistyped_strategy_is_refused_and_numeric_labels_become_text() {
    let mistyped = helm(&["template", CHART, "--set", "strategy.type=recreate"]).output().unwrap();
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("strategy"), "{mistyped:?}");
    let numbers = ["--set-json", "podLabels.build=20261231", "--set", "podAnnotations.port=9464"];
    let release = Release(yaml(&output_of(helm(&["template", CHART]).args(numbers))));
    assert_eq!(release.pod()["metadata"]["labels"]["build"], "20261231");
    assert_eq!(release.pod()["metadata"]["annotations"]["port"], "9464");
}
