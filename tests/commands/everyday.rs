//! Everyday tasks on the ordinary set-up, with the manual's own commands.

mod answers;
mod changes;
mod filters;
mod hints;
mod later_years;
mod neighbours;
mod on_call;
mod pausing;
mod positions;
mod recipes;
mod removal;
mod setup;
mod several_relays;
mod templates;
mod terminal;

use std::fs;

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Ended;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::manual::read;
use crate::support::rig::{LIMIT, WALPOST};
use crate::support::shell::{Printed, Shell, commands_and_output, section};

const MODES: [Mode; 2] = [Mode::Wal, Mode::Poll];

fn prepare(mode: Mode) -> Ordinary {
    Ordinary::prepare(&*WALPOST, mode).unwrap()
}

/// Prepares a shop whose migration has also created walpost's tables, triggers and functions.
fn prepare_long_form(mode: Mode) -> Ordinary {
    Ordinary::prepare_long_form(WALPOST.as_ref(), mode, Postgres::builder(), shared_kafka()).unwrap()
}

fn call(shop: &Ordinary, line: &str) -> Ended {
    shop.call(&Vec::from_iter(line.split(' '))).unwrap()
}

/// Returns a shell in a directory with the shop's `walpost.toml`.
fn shell(shop: &Ordinary) -> Shell {
    let mut shell = Shell::new();
    shell.before(&format!("PATH='{}':$PATH", shop.postgres.programs().display()));
    shell.before(&format!("ADMIN_URL='{}'", shop.url(Role::Administrator)));
    fs::write(shell.directory().join("walpost.toml"), shop.config().to_string()).unwrap();
    shell
}

/// Runs the commands of a section, which must print what the page shows.
#[track_caller]
fn follow(shell: &Shell, page: &str, heading: &str) -> Printed {
    shell.follow(section(&read(format!("docs/{page}.md")), heading))
}

/// Returns a page's first command that contains `text`, with the shop's owner in place of the page's.
#[track_caller]
fn documented(shop: &Ordinary, page: &str, text: &str) -> String {
    let page = read(format!("docs/{page}.md"));
    let script = commands_and_output(&page).0.replace("\\\n", "");
    let spans = page.split('`').filter(|span| !span.contains('\n'));
    let command = script.lines().chain(spans).find(|command| command.contains(text)).expect(text);
    command.replace("postgres://owner:PASSWORD@db:5432/shop", &shop.url(Role::Owner))
}

/// Returns the values in the topic of a route.
fn values(shop: &Ordinary, route: &str) -> Vec<String> {
    shop.consumer(route).unwrap().read_to_end(LIMIT).unwrap().iter().map(Received::value_text).collect()
}
