//! Builds the unchanged Dockerfile on stand-in base images, and runs the result.

use std::fs;
use std::path::Path;

use serde_json::Value;
use walpost_testkit::servers::{Buildah, Scratch};

use super::{CONFIG, assert_relays, assert_stripped, output_of, xtask};
use crate::support::manual::{read, root};
use crate::support::rig::WALPOST;

/// Installs a `cargo` that compiles nothing. It puts the binary under test where a release build would, and prints the
/// notices that `cargo xtask notices` printed outside the container.
const STAND_IN_CARGO: &str = r"cat >/usr/local/bin/cargo <<'SCRIPT'
#!/bin/sh -e
test -f Cargo.lock
case $* in
    'build '*) install -D /prebuilt target/dist/walpost ;;
    'xtask notices') cat /notices ;;
    *) exit 1 ;;
esac
SCRIPT
chmod +x /usr/local/bin/cargo";

/// Creates images with the names that the Dockerfile's `FROM` lines use.
fn create_base_images(buildah: &Buildah) {
    let dockerfile = read("Dockerfile");
    let bases: Vec<_> = dockerfile.lines().filter_map(|line| line.strip_prefix("FROM ")?.split(' ').next()).collect();
    let [rust, debian] = bases[..] else { panic!("expected two stages: {bases:?}") };
    let base = buildah.debian().unwrap();
    base.commit(debian).unwrap();
    base.copy(Path::new(&*WALPOST), "/prebuilt").unwrap();
    let scratch = Scratch::new("notices").unwrap();
    let notices = scratch.path().join("notices");
    fs::write(&notices, output_of(xtask().arg("notices"))).unwrap();
    base.copy(&notices, "/notices").unwrap();
    base.shell(STAND_IN_CARGO).unwrap();
    base.commit(rust).unwrap();
}

#[test]
#[ignore = "slow: builds the container image"]
fn image_relays_events_as_a_numeric_user() {
    let buildah = Buildah::new().unwrap_or_else(|error| panic!("{error}"));
    create_base_images(&buildah);
    buildah.call(&["build", "--pull-never", "--network=host", "--tag=walpost", root().to_str().unwrap()]).unwrap();

    let image: Value = serde_json::from_str(&buildah.call(&["inspect", "--type=image", "walpost"]).unwrap()).unwrap();
    let settings = &image["OCIv1"]["config"];
    assert_eq!(settings["User"], "999:999");
    let container = buildah.container("walpost").unwrap();
    assert_eq!(container.shell("echo $(id -u):$(id -g)").unwrap(), "999:999");
    container.shell("touch /var/lib/walpost/checkpoint; test -s /etc/ssl/certs/ca-certificates.crt").unwrap();
    assert_stripped(&container.root().unwrap().join("usr/local/bin/walpost"));

    let licences = container.shell("cd /usr/share/doc/walpost; cat LICENSE-APACHE LICENSE-MIT NOTICES").unwrap();
    for component in ["librdkafka", "OpenSSL", "tokio"] {
        assert!(licences.lines().any(|line| line.starts_with(component)), "{component} has no notice");
    }

    // `buildah run` applies the image's user and environment, but not its entry point and command.
    let words = ["Entrypoint", "Cmd"].into_iter().flat_map(|key| settings[key].as_array().unwrap());
    let command: Vec<&str> = words.map(|word| word.as_str().unwrap()).collect();
    assert_relays("image", |config, until| {
        let volume = format!("--volume={}:{CONFIG}:ro", config.display());
        container.run(&[&volume], &[&command, until].concat()).unwrap();
    });
}
