//! Server, database and role settings that must not break the relay, and that the relay must not break.

mod busy_walsender;
mod patroni;
mod privileges;
mod synchronous;
mod waiting_commits;
