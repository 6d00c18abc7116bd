//! Injects PostgreSQL faults under a running relay. Each fault must show in the log, `/readyz`, `walpost status` and
//! the metrics. Afterwards the relay must be ready again, with no committed row lost.
//!
//! This file covers transient faults. The submodules mostly cover faults that make the relay exit.

mod publications;
mod roles;
mod slots;
mod sql_session;
mod undecodable;
mod watched;

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::{Cut, Direction, Proxy};
use walpost_testkit::servers::{Identity, Postgres, Signal, Stop, shared_kafka};
use walpost_testkit::workload::Running;
use watched::{Symptom, Watched};

use crate::support::rig::{LIMIT, Rig, eventually};

/// A transient fault.
struct Fault {
    name: &'static str,
    inject: fn(&mut Scenario),
    /// What the relay reports while the fault lasts.
    symptom: Symptom,
    /// A pattern that the log must match.
    log: &'static str,
    /// The `cause` label under which `walpost_reconnects_total` counts the fault.
    cause: &'static str,
    restore: fn(&mut Scenario),
}

/// A dedicated server, a relay that streams from it, and writers.
struct Scenario {
    watched: Watched,
    /// Sessions that occupy the server's walsenders.
    others: Vec<Child>,
    /// The proxy between the relay and the server.
    network: Proxy,
    postgres: Postgres,
    /// Dropped after the server, because the writers of a failed test cannot stop while the server is frozen.
    running: Running,
}

impl Scenario {
    fn sql(&self, script: &str) {
        self.postgres.psql("postgres", script).unwrap();
    }

    /// Rejects new connections, except those of superusers.
    fn block_connections(&self) {
        self.sql(&format!("ALTER DATABASE {} CONNECTION LIMIT 0", self.watched.rig.database.name()));
    }

    fn unblock_connections(&mut self) {
        self.sql(&format!("ALTER DATABASE {} CONNECTION LIMIT -1", self.watched.rig.database.name()));
    }

    fn allow_connections(&self, are_allowed: bool) {
        let database = self.watched.rig.database.name();
        self.sql(&format!("ALTER DATABASE {database} ALLOW_CONNECTIONS {are_allowed}"));
    }

    fn signal_walsender(&self, signal: Signal) {
        eventually("the relay to stream", || self.watched.rig.walsender().is_some());
        let walsender = self.watched.rig.walsender().and_then(Identity::of).unwrap();
        walsender.signal(signal).unwrap();
    }

    /// Terminates the relay's sessions that have this `backend_type`.
    fn terminate(&self, kind: &str) {
        self.sql(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = '{kind}' AND usename = 'relay'"
        ));
    }

    fn terminate_all(&self) {
        self.terminate("walsender");
        self.terminate("client backend");
        let count = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'relay'";
        eventually("the relay to have no session", || {
            self.postgres.endpoint().value("postgres", count).unwrap() == "0"
        });
    }

    /// Restores the network and discards any data that is stuck in it.
    fn restore_network(&mut self) {
        self.network.cut(Cut::Reset);
        self.network.pass();
    }

    fn stop_postgres(&mut self, mode: Stop) {
        self.postgres.stop(mode, LIMIT).unwrap();
    }

    fn start_postgres(&mut self) {
        self.postgres.start_again().unwrap();
    }

    /// Kills the server and restarts it so that it hangs during startup. The server reads `replorigin_checkpoint`
    /// before it replays WAL, so this replaces that file with a FIFO, which blocks until a writer opens it.
    fn hang_postgres_at_startup(&mut self) {
        self.postgres.kill9().unwrap();
        let file = self.origins();
        std::fs::rename(&file, self.origins_backup()).unwrap();
        assert!(Command::new("mkfifo").arg("--mode=666").arg(&file).status().unwrap().success());
        self.postgres.begin_to_start().unwrap();
    }

    fn let_postgres_start(&mut self) {
        std::fs::write(self.origins(), std::fs::read(self.origins_backup()).unwrap()).unwrap();
        self.postgres.wait_until_ready().unwrap();
    }

    fn origins(&self) -> PathBuf {
        self.postgres.data().join("pg_logical/replorigin_checkpoint")
    }

    fn origins_backup(&self) -> PathBuf {
        self.postgres.data().with_file_name("replorigin_checkpoint")
    }

    /// Occupies every walsender that `max_wal_senders` allows.
    fn occupy_walsenders(&mut self) {
        self.block_connections();
        self.terminate_all();
        let database = self.watched.rig.database.name();
        let port = self.postgres.endpoint().port();
        let limit: usize = self.postgres.endpoint().value("postgres", "SHOW max_wal_senders").unwrap().parse().unwrap();
        for _ in 0..limit {
            let mut psql = Command::new("psql");
            psql.arg(format!("host=127.0.0.1 port={port} user=postgres dbname={database} replication=database"));
            psql.args(["--no-psqlrc", "--command=SELECT pg_sleep(600)"]);
            self.others.push(psql.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        }
        let taken = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender'";
        eventually("all walsenders to be in use", || {
            self.postgres.endpoint().value("postgres", taken).unwrap() == limit.to_string()
        });
        self.unblock_connections();
    }

    fn release_walsenders(&mut self) {
        self.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'walsender' AND usename = 'postgres'");
        for mut other in self.others.drain(..) {
            let _ = other.kill();
            let _ = other.wait();
        }
    }
}

const DOWN: Symptom = Symptom { state: "reconnecting", reason: "[reconnecting]" };
const REFUSED: Symptom = Symptom { state: "reconnecting", reason: "Connection refused" };
/// The reason names the connect timeout.
const HANGS: Symptom = Symptom { state: "reconnecting", reason: "[reconnecting] … 2s" };
const SILENT: &str = "[postgres_silent]";

/// A fault that terminates a single backend also blocks new connections, so that the relay cannot reconnect before the
/// test has seen the outage.
const FAULTS: &[Fault] = &[
    Fault {
        name: "the walsender is terminated",
        inject: |scenario| {
            scenario.block_connections();
            scenario.terminate("walsender");
        },
        symptom: DOWN,
        log: "[reconnecting]",
        cause: "source_lost",
        restore: Scenario::unblock_connections,
    },
    Fault {
        name: "the SQL sessions are terminated, and the connection limit is reached",
        inject: |scenario| {
            scenario.block_connections();
            scenario.terminate("client backend");
        },
        symptom: Symptom { state: "reconnecting", reason: "too many connections" },
        log: "[postgres_session_lost]",
        cause: "postgres",
        restore: Scenario::unblock_connections,
    },
    Fault {
        name: "the database does not accept connections",
        inject: |scenario| {
            scenario.allow_connections(false);
            scenario.terminate("walsender");
        },
        symptom: Symptom { state: "reconnecting", reason: "is not currently accepting connections" },
        log: "is not currently accepting connections",
        cause: "postgres",
        restore: |scenario| scenario.allow_connections(true),
    },
    Fault {
        name: "all walsenders are in use",
        inject: Scenario::occupy_walsenders,
        symptom: Symptom { state: "reconnecting", reason: "max_wal_senders" },
        log: "max_wal_senders",
        cause: "postgres",
        restore: Scenario::release_walsenders,
    },
    Fault {
        name: "the walsender is killed, so the server terminates all sessions and runs crash recovery",
        inject: |scenario| {
            scenario.block_connections();
            scenario.signal_walsender(Signal::Kill);
        },
        symptom: DOWN,
        log: "[reconnecting]",
        cause: "source_lost",
        restore: |scenario| {
            eventually("the server to have recovered", || scenario.postgres.psql("postgres", "SELECT 1").is_ok());
            scenario.unblock_connections();
        },
    },
    Fault {
        name: "the walsender hangs and keeps the slot",
        inject: |scenario| scenario.signal_walsender(Signal::Stop),
        symptom: Symptom { state: "reconnecting", reason: "[slot_held_by_own_connection]" },
        log: SILENT,
        cause: "lingering",
        restore: |scenario| scenario.signal_walsender(Signal::Continue),
    },
    Fault {
        name: "the postmaster hangs",
        inject: |scenario| {
            scenario.block_connections();
            scenario.terminate("walsender");
            scenario.postgres.identity().unwrap().signal(Signal::Stop).unwrap();
        },
        symptom: HANGS,
        log: "[postgres_unreachable] … 2s",
        cause: "postgres",
        restore: |scenario| {
            scenario.postgres.identity().unwrap().signal(Signal::Continue).unwrap();
            scenario.unblock_connections();
        },
    },
    Fault {
        name: "the whole server hangs",
        inject: |scenario| scenario.postgres.sigstop().unwrap(),
        symptom: HANGS,
        log: SILENT,
        cause: "source_silent",
        restore: |scenario| scenario.postgres.sigcont().unwrap(),
    },
    Fault {
        name: "the postmaster is killed",
        inject: |scenario| scenario.postgres.kill9_postmaster().unwrap(),
        symptom: REFUSED,
        log: "[reconnecting]",
        cause: "postgres",
        restore: Scenario::start_postgres,
    },
    Fault {
        name: "the server shuts down in fast mode",
        inject: |scenario| scenario.stop_postgres(Stop::Fast),
        symptom: REFUSED,
        log: "[postgres_session_lost]",
        cause: "postgres",
        restore: Scenario::start_postgres,
    },
    Fault {
        name: "the server shuts down in immediate mode",
        inject: |scenario| scenario.stop_postgres(Stop::Immediate),
        symptom: REFUSED,
        log: "[reconnecting]",
        cause: "postgres",
        restore: Scenario::start_postgres,
    },
    Fault {
        name: "the whole server is killed",
        inject: |scenario| scenario.postgres.kill9().unwrap(),
        symptom: REFUSED,
        log: "[reconnecting]",
        cause: "postgres",
        restore: Scenario::start_postgres,
    },
    Fault {
        name: "the server hangs during startup",
        inject: Scenario::hang_postgres_at_startup,
        symptom: Symptom { state: "reconnecting", reason: "the database system is starting up" },
        log: "the database system is starting up [SQLSTATE 57P03]",
        cause: "postgres",
        restore: Scenario::let_postgres_start,
    },
    Fault {
        name: "only a standby answers, until it is promoted",
        inject: |scenario| {
            scenario.stop_postgres(Stop::Fast);
            std::fs::write(scenario.postgres.data().join("standby.signal"), "").unwrap();
            scenario.postgres.start_again().unwrap();
        },
        symptom: Symptom { state: "reconnecting", reason: "[server_is_standby]" },
        log: "[server_is_standby]",
        cause: "no_primary",
        restore: |scenario| scenario.sql("SELECT pg_promote()"),
    },
];

/// Faults of the proxy between the relay and the server.
const NETWORK_FAULTS: &[Fault] = &[
    Fault {
        name: "the connection is reset in the middle of a row, and new ones are refused",
        inject: |scenario| {
            scenario.network.refuse();
            scenario.network.cut_after(Direction::ToClient, 301, Cut::Reset);
            eventually("the cut", || !scenario.network.is_cut_pending());
            scenario.network.cut(Cut::Reset);
        },
        symptom: DOWN,
        log: "[reconnecting]",
        cause: "source_lost",
        restore: Scenario::restore_network,
    },
    Fault {
        name: "the network stalls",
        inject: |scenario| scenario.network.stall(),
        symptom: HANGS,
        log: SILENT,
        cause: "source_silent",
        restore: Scenario::restore_network,
    },
    Fault {
        name: "the connection is half-open: only the server sees it close",
        inject: |scenario| scenario.network.half_open(),
        symptom: HANGS,
        log: SILENT,
        cause: "source_silent",
        restore: Scenario::restore_network,
    },
];

#[test]
fn server_outages_are_reported_and_cause_no_loss() {
    assert_reported_and_harmless("outages", FAULTS, false);
}

#[test]
#[ignore = "slow: waits out a series of outages"]
fn network_outages_are_reported_and_cause_no_loss() {
    assert_reported_and_harmless("partings", NETWORK_FAULTS, true);
}

#[track_caller]
fn assert_reported_and_harmless(label: &str, faults: &[Fault], uses_proxy: bool) {
    let postgres = Postgres::builder().setting("max_wal_senders", "3").start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let network = Proxy::to_port(postgres.endpoint().port()).unwrap();
    roles::act_as(&mut rig, "relay", None);
    if uses_proxy {
        let url = format!("postgres://relay@{}/{}", network.address(), rig.database.name());
        rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    }
    rig.configure(|config| {
        config.set("source", "wal_sender_timeout_ms", "2000").set("source", "connect_timeout_ms", "2000")
    });
    let watched = Watched::start(rig);
    let running = watched.rig.workload().writers(2).pause(Duration::from_millis(10)).start();
    let mut scenario = Scenario { watched, running, others: Vec::new(), network, postgres };
    for fault in faults {
        eprintln!("{}", fault.name);
        scenario.running.wait_for_more_rows(20, LIMIT).unwrap();
        let (lines, before) = (scenario.watched.relay.log_lines(), scenario.watched.reconnects(fault.cause));
        (fault.inject)(&mut scenario);
        scenario.watched.assert_unready(&fault.symptom);
        (fault.restore)(&mut scenario);
        scenario.watched.wait_until_healthy();
        scenario.watched.relay.wait_for_log_since(lines, fault.log, LIMIT).unwrap();
        let after = scenario.watched.reconnects(fault.cause);
        assert!(after > before, "{}: {after} reconnects with cause {}", fault.name, fault.cause);
        scenario.running.wait_for_more_rows(20, LIMIT).unwrap();
    }
    let Scenario { watched, running, .. } = scenario;
    let _ = running.stop();
    // Without its slot, the relay withdraws the records in flight, and sends them again from the next stream.
    watched.rig.assert_delivered(Repeats::Allowed);
    watched.relay.stop(LIMIT).unwrap().assert_success();
}
