//! The `monitoring` profile of `docker-compose.yml`. No container is started.

use std::path::Path;

use serde_json::Value;
use walpost_testkit::servers::Tool;

use super::{items, output_of, yaml};
use crate::support::manual::read;

fn project(profile: &[&str]) -> Value {
    let mut compose = Tool::COMPOSE.command().unwrap();
    output_of(compose.args(profile).args(["config", "--format", "json"])).parse().unwrap()
}

/// Returns the content of the file that a service sees at `path`.
#[track_caller]
fn mounted(service: &Value, path: &str) -> String {
    let on_host = items(&service["volumes"]).find_map(|volume| {
        let rest = Path::new(path).strip_prefix(volume["target"].as_str()?).ok()?;
        Some(Path::new(volume["source"].as_str()?).join(rest))
    });
    read(on_host.unwrap_or_else(|| panic!("{path} is not mounted")))
}

#[test]
#[ignore = "slow: installs Docker Compose"]
fn monitoring_profile_is_optional_and_connects_its_services() {
    let (plain, project) = (project(&[]), project(&["--profile", "monitoring"]));
    for name in ["prometheus", "grafana"] {
        assert!(plain["services"].get(name).is_none(), "{name} starts without the profile");
        let addresses: Vec<&Value> = items(&project["services"][name]["ports"]).map(|port| &port["host_ip"]).collect();
        assert_eq!(addresses, ["127.0.0.1"], "{name}");
    }
    let status_page = &plain["services"]["walpost"]["ports"][0];
    assert!(status_page["host_ip"] == "127.0.0.1" && status_page["target"] == 9464, "{status_page}");
    let (prometheus, grafana) = (&project["services"]["prometheus"], &project["services"]["grafana"]);

    let scraping = &yaml(&mounted(prometheus, "/etc/prometheus/prometheus.yml"))[0];
    let target = scraping["scrape_configs"][0]["static_configs"][0]["targets"][0].as_str().unwrap();
    let listen = format!("listen = \"0.0.0.0:{}\"", target.strip_prefix("walpost:").unwrap());
    assert!(project["configs"]["walpost"]["content"].as_str().unwrap().contains(&listen), "{listen}");

    let sources = &yaml(&mounted(grafana, "/etc/grafana/provisioning/datasources/prometheus.yml"))[0];
    assert_eq!(sources["datasources"][0]["url"], format!("http://prometheus:{}", prometheus["ports"][0]["target"]));

    let providers = &yaml(&mounted(grafana, "/etc/grafana/provisioning/dashboards/walpost.yml"))[0];
    let dashboard = format!("{}/walpost.json", providers["providers"][0]["options"]["path"].as_str().unwrap());
    assert_eq!(grafana["environment"]["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"], dashboard);
    assert_eq!(mounted(grafana, &dashboard).parse::<Value>().unwrap()["uid"], "walpost");
}

#[test]
#[ignore = "slow: installs Docker Compose"]
fn the_host_reaches_both_servers_on_ports_of_its_choice() {
    let mut compose = Tool::COMPOSE.command().unwrap();
    compose.env("KAFKA_PORT", "29999").args(["config", "--format", "json"]);
    let services = &output_of(&mut compose).parse::<Value>().unwrap()["services"];
    for (name, published) in [("postgres", "15432"), ("kafka", "29999")] {
        let port = &services[name]["ports"][0];
        assert!(port["host_ip"] == "127.0.0.1" && port["published"] == published, "{port}");
    }
    let listeners = |name: &str| services["kafka"]["environment"][name].as_str().unwrap();
    assert!(listeners("KAFKA_ADVERTISED_LISTENERS").ends_with("HOST://127.0.0.1:29999"));
    assert!(listeners("KAFKA_LISTENERS").contains(&format!("HOST://:{}", services["kafka"]["ports"][0]["target"])));
    assert_eq!(services["walpost"]["build"]["args"]["PROFILE"], "release");
}
