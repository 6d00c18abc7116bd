//! The Debian package, from installation to purge, in a container with a minimal Debian 12.
//!
//! systemd does not run in the container. A script in place of `systemctl` records the maintainer scripts' requests.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Buildah, Container};

use super::{CONFIG, artifact, assert_relays, setting};
use crate::support::rig::Rig;
use crate::support::wording;

const UNIT: &str = "/usr/lib/systemd/system/walpost.service";
/// The link that `systemctl enable` creates.
const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants/walpost.service";

const RECORD_SYSTEMCTL: &str = r#"mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >>/systemctl.log\n' >/usr/bin/systemctl
chmod +x /usr/bin/systemctl"#;

/// Runs a script, and returns the `systemctl` calls that it made for walpost's unit.
#[track_caller]
fn unit_requests(system: &Container<'_>, script: &str) -> Vec<String> {
    let log = system.shell(&format!(": >/systemctl.log; ({script}) >&2; cat /systemctl.log")).unwrap();
    log.lines().filter(|line| line.contains("walpost")).map(str::to_owned).collect()
}

fn assert_installed_files(system: &Container<'_>) {
    let shared = [
        "man/man1/walpost-run.1.gz",
        "bash-completion/completions/walpost",
        "zsh/vendor-completions/_walpost",
        "fish/vendor_completions.d/walpost.fish",
        "doc/walpost/docs/runbook.md",
        "doc/walpost/sbom.cdx.json",
    ];
    system
        .shell(&format!("cd /usr/share; ls {}; grep '^librdkafka ' doc/walpost/copyright", shared.join(" ")))
        .unwrap();
    let modes = system.shell(&format!("stat -c '%U:%G %a' /usr/bin/walpost {UNIT} {CONFIG} /var/lib/walpost")).unwrap();
    assert_eq!(modes, "root:root 755\nroot:root 644\nroot:walpost 640\nwalpost:walpost 750");
}

#[test]
#[ignore = "slow: installs the package in a container"]
fn package_installs_relays_upgrades_and_purges() {
    let buildah = Buildah::new().unwrap_or_else(|error| panic!("{error}"));
    let system = buildah.debian().unwrap();
    system.copy(&artifact(".deb"), "/walpost.deb").unwrap();
    system.shell(RECORD_SYSTEMCTL).unwrap();

    let install = "apt-get -q update; apt-get -q install --yes --no-install-recommends /walpost.deb";
    assert_eq!(unit_requests(&system, install), [""; 0], "a new installation must not start the service");
    system.shell(&format!("grep daemon-reload /systemctl.log; test ! -L {ENABLED}")).unwrap();
    assert_installed_files(&system);

    let unit = system.shell(&format!("cat {UNIT}")).unwrap();
    assert_relays("debian", |config, until| {
        system.copy(config, "/edited.toml").unwrap();
        system.shell(&format!("cat /edited.toml >{CONFIG}")).unwrap();
        let command: Vec<&str> = setting(&unit, "ExecStart").split(' ').chain(until.iter().copied()).collect();
        system.run(&["--user", setting(&unit, "User")], &command).unwrap();
    });

    system.shell(&format!("mkdir -p $(dirname {ENABLED}); ln -s {UNIT} {ENABLED}")).unwrap();
    assert_eq!(
        unit_requests(&system, "dpkg --install /walpost.deb"),
        ["try-restart walpost.service walpost@*.service"]
    );
    system.shell(&format!("cmp /edited.toml {CONFIG}; test -L {ENABLED}")).unwrap();
    assert_installed_files(&system);

    // An administrator may delete a conffile, and an upgrade must then still succeed.
    system.shell(&format!("mv {CONFIG} /kept.toml; dpkg --install /walpost.deb; mv /kept.toml {CONFIG}")).unwrap();

    assert_eq!(unit_requests(&system, "dpkg --remove walpost"), ["stop walpost.service walpost@*.service"]);
    system.shell(&format!("cmp /edited.toml {CONFIG}; test ! -e /usr/bin/walpost")).unwrap();

    system.shell("touch /var/lib/walpost/checkpoint; dpkg --purge walpost").unwrap();
    system.shell(&format!("test ! -e /etc/walpost; test ! -L {ENABLED}; ls /var/lib/walpost/checkpoint")).unwrap();
    assert!(!system.shell("dpkg-statoverride --list || true").unwrap().contains("walpost"));
}

#[test]
#[ignore = "slow: installs the package in a container"]
fn commands_find_the_packaged_configuration() {
    let buildah = Buildah::new().unwrap_or_else(|error| panic!("{error}"));
    let system = buildah.debian().unwrap();
    system.copy(&artifact(".deb"), "/walpost.deb").unwrap();
    system.shell("apt-get -q update; apt-get -q install --yes --no-install-recommends /walpost.deb").unwrap();
    let mut rig = Rig::with_tables("debian_commands", &["public.outbox"]);
    let password_file = r#""${CREDENTIALS_DIRECTORY:-/etc/walpost}/password""#;
    rig.configure(|config| config.set("source", "password_file", password_file));
    system.copy(&rig.walpost.folder().join("walpost.toml"), "/edited.toml").unwrap();
    system.shell(&format!("cat /edited.toml >{CONFIG}; echo unused >/etc/walpost/password")).unwrap();

    // As under sudo, the account cannot search the working directory.
    let assert_says = |arguments: &str, exit: u8, pattern: &str| {
        let command = format!("setpriv --reuid walpost --regid walpost --init-groups walpost {arguments}");
        let output = system.shell(&format!("cd /root; set +e; {command} 2>&1; echo exit $?")).unwrap();
        assert!(output.says(pattern) && output.ends_with(&format!("exit {exit}")), "{arguments}: {output}");
    };
    assert_says("init", 0, "Creating the slot");
    assert_says("check", 0, "[kafka_reachable]");
    assert_says("dlq list", 0, wording::DLQ_NO_MATCH);
    assert_says("status -c walpost.toml", 3, "walpost.toml");
    rig.drop_slot();
    assert_says("status", 10, "[slot_missing]");
    assert_says("repair --recreate --accept-gap --yes", 0, rig.database.name());
    assert_says("status", 10, "[slot_inactive]");
}
