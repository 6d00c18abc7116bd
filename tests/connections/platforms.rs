//! A machine that is still booting.

use std::fs;

use walpost_testkit::destinations::{Server as _, Webhook};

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
