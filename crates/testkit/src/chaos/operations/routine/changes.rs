//! The steps of the routine changes.

use std::fmt;

use super::RoutineRound;
use super::ledger::Stream;
use crate::chaos::operations::Action;
use crate::chaos::operations::evidence::Outcome;
use crate::chaos::operations::plan::Step;
use crate::failure::Error;
use crate::ordinary::{INSTANCES, Role};
use crate::relay::{Config, toml_string};

/// The name of the new column, and of its header.
pub(super) const HEADER: &str = "region";
const HEADER_OPTIONS: &[(&str, &str)] =
    &[("table.fields.additional.placement", "region:header"), ("table.field.additional.missing", "ignore")];

const NEW_PASSWORD: &str = "rotated-secret";
const NEW_USER: &str = "walpost_leased";
const URL_FILE: &str = "url";

/// What a version of the relay's file has gained since the first one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) has_outbox: bool,
    pub(super) has_header: bool,
    /// Makes a release that changes no setting differ from the one before.
    number: u32,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outbox = if self.has_outbox { " +outbox" } else { "" };
        let header = if self.has_header { " +header" } else { "" };
        write!(f, "with file {}{outbox}{header}", self.number)
    }
}

impl RoutineRound<'_> {
    pub(super) fn take_step(&mut self, step: &Step) -> Result<(), Error> {
        self.history.begin_step(step.action, self.clock.now());
        let outcome = match step.action {
            Action::DeployOutbox => self.deploy(Release { has_outbox: true, ..self.latest })?,
            Action::DeployHeader => self.deploy(Release { has_header: true, ..self.latest })?,
            Action::Deploy => self.deploy(self.latest)?,
            Action::RollOut => self.replace_instances(self.latest, INSTANCES)?,
            Action::RollBack => self.replace_instances(Release::default(), INSTANCES)?,
            action => {
                self.change_surroundings(action)?;
                Outcome::Succeeded
            }
        };
        self.taken.insert(step.action);
        self.history.end_step(outcome, "");
        Ok(())
    }

    /// Takes a step that replaces no instance.
    fn change_surroundings(&mut self, action: Action) -> Result<(), Error> {
        let relay = Role::Relay.name();
        match action {
            Action::MigrateOutbox => self.shop.migrate(&self.file_with_outbox())?,
            Action::InitOutbox => self.init_outbox()?,
            Action::WriteOutbox => self.writers.add(Stream::NewOutbox),
            Action::CreateOutboxTopic => self.create_topic(Stream::NewOutbox)?,
            Action::WriteRoute => self.writers.add(Stream::NewTopic),
            Action::CreateTopic => self.create_topic(Stream::NewTopic)?,
            Action::DeleteTopic => self.delete_topic()?,
            Action::RecreateTopic => self.create_topic(Stream::RecreatedTopic)?,
            Action::AddColumn => {
                self.shop.sql(Role::Owner, &format!("ALTER TABLE outbox ADD {HEADER} text NOT NULL DEFAULT 'eu'"))?;
            }
            Action::RewriteOutbox => self.administer(
                "VACUUM FULL outbox; ALTER TABLE outbox ADD weight int; ALTER TABLE outbox ALTER weight TYPE bigint",
            )?,
            Action::LockOutbox => self.administer("BEGIN; LOCK outbox; SELECT pg_sleep(1.5); COMMIT")?,
            Action::TouchPublication => self.administer("ALTER PUBLICATION walpost SET (publish = 'insert')")?,
            Action::AlterPassword => self.administer(&format!("ALTER ROLE {relay} PASSWORD '{NEW_PASSWORD}'"))?,
            Action::WritePassword => {
                self.shop.write_password(NEW_PASSWORD)?;
            }
            Action::LeaseUser => self.lease_user()?,
            Action::RevokeUser => self.administer(&format!("ALTER ROLE {relay} NOLOGIN"))?,
            Action::EndSessions => {
                self.administer(&format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{relay}'"
                ))?;
            }
            other => return Err(Error::Undone(format!("{other} is not a routine change"))),
        }
        Ok(())
    }

    fn administer(&self, statement: &str) -> Result<(), Error> {
        self.shop.sql(Role::Administrator, statement).map(drop)
    }

    /// Begins a rolling update, which leaves an old instance beside the new one.
    fn deploy(&mut self, release: Release) -> Result<Outcome, Error> {
        self.latest = Release { number: release.number + 1, ..release };
        self.replace_instances(self.latest, 1)
    }

    /// Replaces up to `count` instances of other releases. As in Kubernetes, an old one stays if the new one fails.
    fn replace_instances(&mut self, release: Release, count: usize) -> Result<Outcome, Error> {
        for _ in 0..count {
            let Some(index) = self.instances.iter().position(|instance| instance.release != release) else { break };
            if !self.start(release)? {
                return Ok(Outcome::Refused);
            }
            let old = self.instances.remove(index);
            self.stop(old)?;
        }
        Ok(Outcome::Succeeded)
    }

    pub(super) fn use_file(&mut self, release: Release) -> Result<(), Error> {
        let file = self.file(release);
        self.shop.configure(|_| file)
    }

    fn file(&self, release: Release) -> Config {
        let mut file = self.first_file.clone();
        if release.has_header {
            file = file.router(HEADER_OPTIONS);
        }
        if release.has_outbox {
            let topic = toml_string(&self.shop.topic("{route}"));
            file = file.outbox(Stream::NewOutbox.table(), &[]).outbox_key("topic", &topic);
        }
        file
    }

    fn file_with_outbox(&self) -> Config {
        self.file(Release { has_outbox: true, ..self.latest })
    }

    fn init_outbox(&mut self) -> Result<(), Error> {
        let file = self.file_with_outbox();
        self.shop.configure(|_| file)?;
        let began = self.clock.now();
        let arguments = ["init", "--with-outbox", "--grant-to", Role::Relay.name()];
        let ended = self.shop.call_as(Role::Owner, &arguments)?;
        if self.record(&arguments.join(" "), began, ended) {
            return Ok(());
        }
        Err(Error::Undone("`walpost init` did not add the outbox".to_owned()))
    }

    pub(super) fn create_topic(&mut self, stream: Stream) -> Result<(), Error> {
        self.shop.create_topic(stream.route())?;
        self.consumers.insert(stream, self.shop.consumer(stream.route())?);
        Ok(())
    }

    fn delete_topic(&mut self) -> Result<(), Error> {
        self.consumers.remove(&Stream::RecreatedTopic);
        self.shop.kafka.delete_topic(&self.shop.topic(Stream::RecreatedTopic.route()))?;
        self.ledger.topic_deleted_at = self.clock.now();
        Ok(())
    }

    /// Makes every release take `source.url` from a file that a secrets manager can rewrite.
    pub(super) fn read_url_from_file(&mut self) -> Result<(), Error> {
        let path = self.shop.write_secret(URL_FILE, &self.shop.url_without_password(Role::Relay.name()))?;
        let url = toml_string(&format!("${{file:{}}}", path.display()));
        self.first_file = self.shop.config().set("source", "url", &url);
        Ok(())
    }

    fn lease_user(&self) -> Result<(), Error> {
        let relay = Role::Relay.name();
        self.administer(&format!(
            "CREATE ROLE {NEW_USER} LOGIN REPLICATION PASSWORD '{NEW_PASSWORD}' IN ROLE {relay}"
        ))?;
        self.shop.write_secret(URL_FILE, &self.shop.url_without_password(NEW_USER))?;
        self.shop.write_password(NEW_PASSWORD).map(drop)
    }

    /// Returns whether PostgreSQL accepts the credentials in the relay's files.
    pub(super) fn has_valid_credentials(&self) -> bool {
        let has_password = self.taken.contains(&Action::AlterPassword) == self.taken.contains(&Action::WritePassword);
        let has_user = self.taken.contains(&Action::LeaseUser) || !self.taken.contains(&Action::RevokeUser);
        has_password && has_user
    }
}
