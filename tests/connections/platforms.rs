//! A machine that is still booting.

use std::fs;

use walpost_testkit::destinations::{Server as _, Webhook};

use super::front::{Front, position_of};
use crate::support::credentials::set_source_url;
use crate::support::events::{call, events_rig, insert};
use crate::support::rig::LIMIT;
use crate::support::shop::Shop;

#[test]
fn the_relay_waits_for_the_commands_that_print_its_secrets() {
    for mode in ["wal", "poll"] {
        let receiver = Webhook::start().unwrap();
        let mut shop = Shop::open(mode, &receiver, receiver.port());
        let [password, token] = ["password", "token"].map(|name| shop.rig.walpost.folder().join(name));
        shop.set("source", "password_command", &format!("'cat {}'", password.display()));
        shop.set("sink.webhook", "token_command", &format!("'cat {}'", token.display()));
        shop.write(1, "1");
        let relay = shop.rig.start();
        for (key, path) in [("password_command", password), ("token_command", token)] {
            relay.wait_for_log(key, LIMIT).unwrap();
            fs::write(path.with_extension("new"), "secret").unwrap();
            fs::rename(path.with_extension("new"), path).unwrap();
        }
        shop.expect(&receiver, 1);
    }
}

/// Sends each use of the setting to another one that accepts 0 and rejects walpost's values, as Windows does.
fn reject_client_check(message: &mut [u8]) {
    const REPLACEMENTS: [(&[u8], &[u8]); 2] = [
        (b"'client_connection_check_interval'", b"'extra_float_digits'              "),
        (b"client_connection_check_interval", b"extra_float_digits              "),
    ];
    for (setting, other) in REPLACEMENTS {
        while let Some(start) = position_of(setting, message) {
            message[start..start + other.len()].copy_from_slice(other);
        }
    }
}

#[test]
fn commands_work_on_a_server_that_cannot_check_its_clients() {
    let (mut rig, _) = events_rig("no_client_check");
    let port = rig.database.endpoint().port();
    let url = Front { sql_port: port, replication_port: port, edit: reject_client_check }.start(rig.database.name());
    set_source_url(&mut rig, &url);
    rig.init();
    insert(&rig, "key", 3, "0");
    for line in ["run --drain", "explain --id 1", "replay --since 1h", "prune --older-than published", "remove"] {
        let ended = call(&rig, line);
        ended.assert_success();
        assert!(!ended.log.contains("extra_float_digits"), "{line}: {}", ended.log);
    }
}
