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
}

impl Database {
    pub(super) fn start(template: &Template, plan: &Plan) -> Result<Self, Error> {
        let shape = plan.shape;
        let builder = (template.builder.clone())
            .setting("wal_level", if shape.mode == Mode::Wal { "logical" } else { "replica" })
            .setting("wal_keep_size", "128MB")
            .setting("track_commit_timestamp", if shape.tracks_commit_times { "on" } else { "off" })
            .setting("timezone", shape.local_time.unwrap_or("UTC"));
        let primary = builder.clone().copy_of(&template.server).start()?;
        let proxy = || Proxy::to_port(primary.endpoint().port()).map_err(Error::io("start a proxy"));
        let mut standby = None;
        if plan.has(Action::Failover) {
            let link = proxy()?;
            let server = builder
                .standby_of(&template.server, "postgres")
                .setting("primary_conninfo", &format!("host=127.0.0.1 port={} user=postgres", link.port()))
                .setting("primary_slot_name", "")
                .start()?;
            standby = Some(Standby { server, link });
        }
        Ok(Self { application: proxy()?, walpost: proxy()?, standby, primary })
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
        self.primary = standby.server;
        for proxy in [&self.application, &self.walpost] {
            proxy.cut(Cut::Reset);
            proxy.set_upstream((Ipv4Addr::LOCALHOST, self.primary.endpoint().port()).into());
        }
        self.application.pass();
        Ok(())
    }

    pub(super) fn log(&self) -> String {
        self.primary.log()
    }
}

fn disconnect(proxy: &Proxy) {
    proxy.refuse();
    proxy.cut(Cut::Reset);
}

fn url_of(proxy: &Proxy) -> String {
    format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port())
}
