//! A round's PostgreSQL servers. Clients connect through proxies, so their addresses survive a failover.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::Action;
use super::plan::{Mode, Plan};
use super::session::Session;
use crate::failure::Error;
use crate::proxy::{Cut, Proxy};
use crate::servers::{Postgres, PostgresBuilder, Stop, postgres_of, postgres_versions, wait_until};

const LIMIT: Duration = Duration::from_secs(60);

/// A stopped, empty server. Copying it is much cheaper than `initdb`.
pub(super) struct Template {
    builder: PostgresBuilder,
    server: Postgres,
}

impl Template {
    pub(super) fn create(version: Option<u32>) -> Result<Self, Error> {
        let mut builder = Postgres::builder()
            .setting("shared_buffers", "16MB")
            .setting("max_connections", "100")
            .setting("logical_decoding_work_mem", "64kB");
        if let Some(major) = version.filter(|major| postgres_versions().any(|other| other == *major)) {
            builder = builder.programs(&postgres_of(major)?);
        }
        let mut server = builder.clone().start()?;
        let found = server.endpoint().value("postgres", "SELECT current_setting('server_version_num')::int / 10000")?;
        if let Some(major) = version.filter(|major| major.to_string() != found) {
            return Err(Error::Options(format!("PostgreSQL {major} is not available; the installed one is {found}")));
        }
        server.stop(Stop::Fast, LIMIT)?;
        Ok(Self { builder, server })
    }

    /// Returns a builder for the same version of PostgreSQL, without the template's settings.
    pub(super) fn version(&self) -> PostgresBuilder {
        Postgres::builder().programs(self.server.programs())
    }
}

struct Standby {
    server: Postgres,
    /// Carries the WAL from the primary.
    link: Proxy,
}

pub(super) struct Database {
    /// Carries the connections of the writers and the administrator.
    application: Proxy,
    /// Carries the connections of the relays and the operator's commands.
    pub(super) walpost: Proxy,
    standby: Option<Standby>,
    primary: Postgres,
    /// Has the settings of the primary.
    builder: PostgresBuilder,
}

impl Database {
    pub(super) fn start(template: &Template, plan: &Plan) -> Result<Self, Error> {
        let shape = plan.shape;
        let is_logical = shape.mode == Mode::Wal || plan.has(Action::LogicalMove) || plan.has(Action::SwitchMode);
        let builder = (template.builder.clone())
            .setting("wal_level", if is_logical { "logical" } else { "replica" })
            .setting("wal_keep_size", "128MB")
            .setting("track_commit_timestamp", if shape.tracks_commit_times { "on" } else { "off" })
            .setting("timezone", shape.local_time.unwrap_or("UTC"));
        let primary = builder.clone().copy_of(&template.server).start()?;
        let proxy = || Proxy::to_port(primary.endpoint().port()).map_err(Error::io("start a proxy"));
        let mut standby = None;
        if plan.has(Action::Failover) {
            let link = proxy()?;
            let server = builder
                .clone()
                .standby_of(&template.server, "postgres")
                .setting("primary_conninfo", &format!("host=127.0.0.1 port={} user=postgres", link.port()))
                .setting("primary_slot_name", "")
                .start()?;
            standby = Some(Standby { server, link });
        }
        Ok(Self { application: proxy()?, walpost: proxy()?, standby, primary, builder })
    }

    pub(super) fn application_url(&self) -> String {
        url_of(&self.application)
    }

    pub(super) fn walpost_url(&self) -> String {
        url_of(&self.walpost)
    }

    /// Opens the administrator's session.
    pub(super) fn session(&self) -> Result<Session, Error> {
        let session = Session::open(&self.application_url(), "administrator")?;
        session.run("SET lock_timeout = '8s'")?;
        Ok(session)
    }

    /// Lets the standby catch up, and then cuts it off. It never receives the commits that follow.
    pub(super) fn disconnect_standby(&self) -> Result<(), Error> {
        let Some(standby) = &self.standby else { return Ok(()) };
        let position = self.session()?.value("SELECT pg_current_wal_flush_lsn()")?;
        let session = Session::open(&standby.server.url("postgres"), "administrator")?;
        let is_replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{position}'");
        wait_until("the standby to catch up", LIMIT, || session.value(&is_replayed).is_ok_and(|value| value == "t"))?;
        disconnect(&standby.link);
        Ok(())
    }

    /// Kills the primary and promotes the standby. walpost cannot connect until its proxy passes traffic again.
    pub(super) fn promote_standby(&mut self) -> Result<(), Error> {
        let Some(standby) = self.standby.take() else { return Ok(()) };
        self.application.refuse();
        self.walpost.refuse();
        self.primary.kill9()?;
        standby.server.psql("postgres", "SELECT pg_promote()")?;
        self.replace_primary(standby.server);
        self.application.pass();
        Ok(())
    }

    pub(super) fn replace_primary(&mut self, server: Postgres) {
        self.primary = server;
        for proxy in [&self.application, &self.walpost] {
            proxy.cut(Cut::Reset);
            proxy.set_upstream((Ipv4Addr::LOCALHOST, self.primary.endpoint().port()).into());
        }
    }

    /// Opens a session that bypasses the proxies.
    pub(super) fn direct_session(&self, database: &str) -> Result<Session, Error> {
        Session::open(&self.primary.url(database), "administrator")
    }

    pub(super) fn disconnect_application(&self) {
        disconnect(&self.application);
    }

    pub(super) fn disconnect_all(&self) {
        disconnect(&self.application);
        disconnect(&self.walpost);
    }

    pub(super) fn connect_all(&self) {
        self.application.pass();
        self.walpost.pass();
    }

    pub(super) fn crash(&mut self) -> Result<(), Error> {
        Ok(self.primary.restart(Stop::Immediate)?)
    }

    /// Disconnects all clients, and starts a copy of the primary. A promoted copy has a new timeline and no slots.
    pub(super) fn copy(&mut self, is_promoted: bool) -> Result<Postgres, Error> {
        self.disconnect_all();
        self.primary.stop(Stop::Fast, LIMIT)?;
        let builder = self.builder.clone();
        let copy = match is_promoted {
            true => builder.standby_of(&self.primary, "postgres").setting("primary_conninfo", "").start()?,
            false => builder.copy_of(&self.primary).start()?,
        };
        if is_promoted {
            copy.psql("postgres", "SELECT pg_promote()")?;
        }
        self.primary.start_again()?;
        Ok(copy)
    }

    /// Makes a copy follow all tables of the primary by logical replication.
    pub(super) fn subscribe(&self, copy: &Postgres) -> Result<(), Error> {
        self.direct_session("postgres")?.run("CREATE PUBLICATION everything FOR ALL TABLES")?;
        let url = self.primary.url("postgres");
        let subscription =
            format!("CREATE SUBSCRIPTION follow CONNECTION '{url}' PUBLICATION everything WITH (copy_data = false)");
        Ok(copy.psql("postgres", &subscription).map(drop)?)
    }

    /// Disconnects all clients, lets a subscribed copy catch up, and makes it the primary.
    pub(super) fn switch_over(&mut self, copy: Postgres) -> Result<(), Error> {
        // Only the application's sequences are advanced, because nobody thinks of walpost's.
        const SEQUENCES: &str = "SELECT format('SELECT setval(''%I.%I'', %s);', schemaname, sequencename, last_value)
                                 FROM pg_sequences WHERE schemaname <> 'walpost' AND last_value IS NOT NULL";
        self.disconnect_all();
        let old = self.direct_session("postgres")?;
        let new = Session::open(&copy.url("postgres"), "administrator")?;
        end_other_sessions(&old, "backend_type = 'client backend'")?;
        let position = old.value("SELECT pg_current_wal_lsn()")?;
        let is_applied = format!("SELECT latest_end_lsn >= '{position}' FROM pg_stat_subscription");
        wait_until("the copy to catch up", LIMIT, || new.value(&is_applied).is_ok_and(|value| value == "t"))?;
        new.run("DROP SUBSCRIPTION follow")?;
        new.run(&old.rows(SEQUENCES)?.concat().concat())?;
        self.replace_primary(copy);
        Ok(())
    }

    /// Copies the database within its server, and returns the URL of the copy.
    pub(super) fn copy_beside(&self, name: &str) -> Result<String, Error> {
        self.disconnect_all();
        let session = self.direct_session("template1")?;
        end_other_sessions(&session, "datname = 'postgres'")?;
        session.run(&format!("CREATE DATABASE {name} TEMPLATE postgres"))?;
        self.connect_all();
        Ok(self.primary.url(name))
    }

    /// Disconnects all clients, and replaces the primary with the result of `pg_upgrade`.
    pub(super) fn upgrade(&mut self) -> Result<(), Error> {
        let mut new = self.builder.clone().own_system_identifier().start()?;
        self.disconnect_all();
        new.upgrade_from(&mut self.primary)?;
        self.replace_primary(new);
        Ok(())
    }

    pub(super) fn log(&self) -> String {
        self.primary.log()
    }
}

fn end_other_sessions(session: &Session, condition: &str) -> Result<(), Error> {
    session.run(&format!(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND {condition}"
    ))
}

fn disconnect(proxy: &Proxy) {
    proxy.refuse();
    proxy.cut(Cut::Reset);
}

fn url_of(proxy: &Proxy) -> String {
    format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port())
}
