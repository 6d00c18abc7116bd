//! A relay's configuration, and its running instances.

use std::path::Path;
use std::time::Duration;

use super::application::{FILTERED_ROUTE, Kind};
use super::commands::Running;
use super::plan::{Mode, Plan};
use super::{Action, Options};
use crate::failure::Error;
use crate::relay::{Config, Walpost, toml_string};

/// The index of the relay that every round has.
pub(super) const FIRST: usize = 0;

/// The rate limit in rounds with a backfill, so that other actions can meet it.
const BACKFILL_RATE: &str = "400";

/// The names of a round's topics. Each has one partition, so its offsets show the order of all deliveries.
#[derive(Clone, Debug)]
pub(super) struct Topics {
    pub(super) first: String,
    pub(super) second: String,
    /// The first relay's topic for the backfilled outbox.
    pub(super) legacy: String,
}

/// Builds the configurations of a round.
pub(super) struct Configurations {
    /// Everything but the relay's name and its outboxes.
    common: Config,
    has_tenants: bool,
    has_checkpoint_file: bool,
    has_retention: bool,
    has_filters: bool,
    /// The value of `time_zone`, if the outboxes need it and the binary knows the key.
    time_zone: Option<&'static str>,
}

impl Configurations {
    pub(super) fn new(options: &Options, plan: &Plan, url: &str, archive: &Path) -> Result<Self, Error> {
        let shape = plan.shape;
        let mut common = Config::new(url, "unnamed")
            .kafka(options.kafka.bootstrap())
            .set("retry", "max_ms", "500")
            .set("retention", "batch_rows", "50")
            .set("retention", "pause_ms", "10");
        common = match shape.mode {
            Mode::Wal => common.set("checkpoint", "interval_ms", "200"),
            Mode::Poll => common.set("source", "mode", r#""poll""#).set("poll", "lease_ms", "3000"),
        };
        if shape.keeps_references {
            common = common.set("dead_letter", "keep", r#""reference""#);
        }
        if shape.has_archive && shape.has_retention {
            common = common.set("retention", "archive", &toml_string(&archive.to_string_lossy()));
        }
        if plan.has(Action::Backfill) {
            common = common.set("limits", "events_per_second", BACKFILL_RATE);
            // Otherwise the relay would read the whole table at once.
            common = common.set("limits", "in_flight_records", "100");
        }
        let mut configurations = Self {
            common,
            has_tenants: shape.has_tenants,
            has_checkpoint_file: shape.has_checkpoint_file,
            has_retention: shape.has_retention,
            has_filters: shape.has_filters,
            time_zone: shape.local_time,
        };
        if shape.local_time.is_some() {
            let probe = Walpost::new(&options.program, &configurations.of_relay("probe", "probe"))?;
            if probe.call(&["config", "check"])?.code() != Some(0) {
                configurations.time_zone = None;
            }
        }
        Ok(configurations)
    }

    /// Returns the configuration of a relay whose slot and publication have its name.
    pub(super) fn of_relay(&self, name: &str, topic: &str) -> Config {
        let mut config = self.common.clone();
        config = config.set("source", "slot", &toml_string(name)).set("source", "publication", &toml_string(name));
        if self.has_checkpoint_file {
            config = config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", r#""./checkpoint""#);
        }
        if self.has_retention {
            config = config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000");
        }
        config = self.with_outbox(config, name, "app.outbox", topic);
        if self.has_tenants {
            config =
                self.with_outbox(config, name, "tenants", topic).outbox_key("table_pattern", r#""tenant_*.outbox""#);
        }
        config
    }

    pub(super) fn with_outbox(&self, config: Config, relay: &str, table: &str, topic: &str) -> Config {
        let router = [("route.topic.replacement", topic), ("table.field.event.id", "event_id")];
        let mut config = config
            .outbox(table, &router)
            .outbox_key("layout", r#""debezium""#)
            .outbox_key("headers_column", r#""headers""#);
        if self.has_filters {
            let key = if relay == "second" { "include_routes" } else { "exclude_routes" };
            config = config.outbox_key(key, &toml_string(FILTERED_ROUTE));
        }
        match self.time_zone {
            Some(zone) => config.outbox_key("time_zone", &toml_string(zone)),
            None => config,
        }
    }
}

/// One relay, as its operator and its supervisor see it.
pub(super) struct Deployment {
    pub(super) name: &'static str,
    pub(super) walpost: Walpost,
    pub(super) config: Config,
    /// Its topics. Only the first relay has two.
    pub(super) topics: Vec<String>,
    /// The kinds of table that it must publish.
    pub(super) kinds: Vec<Kind>,
    /// It must publish the transactions that begin from this time on.
    pub(super) since: Duration,
    pub(super) instances: Vec<Running>,
    /// The number of instances that the supervisor keeps running.
    pub(super) replicas: usize,
    /// The earliest time for the next restart.
    pub(super) restart_at: Duration,
    /// Whether it has exited because of its slot or checkpoint. The supervisor then waits for a fill.
    pub(super) needs_repair: bool,
}

impl Deployment {
    pub(super) fn new(program: &Path, name: &'static str, config: Config, topic: &str) -> Result<Self, Error> {
        Ok(Self {
            name,
            walpost: Walpost::new(program, &config)?,
            config,
            topics: vec![topic.to_owned()],
            kinds: vec![Kind::Main, Kind::Tenant],
            since: Duration::ZERO,
            instances: Vec::new(),
            replicas: 0,
            restart_at: Duration::ZERO,
            needs_repair: false,
        })
    }
}
