//! Builds the unchanged Dockerfile on stand-in base images, and runs the result.

mod preview;

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use walpost_testkit::servers::{Buildah, Scratch};

use super::{CONFIG, artifact, assert_relays, assert_stripped, output_of, xtask};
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

/// The images that the Dockerfile's `FROM` lines name.
struct BaseImages {
    rust: String,
    debian: String,
}

fn base_images() -> BaseImages {
    let dockerfile = read("Dockerfile");
    let bases: Vec<_> = dockerfile.lines().filter_map(|line| line.strip_prefix("FROM ")?.split(' ').next()).collect();
    let [rust, "scratch", debian] = bases[..] else { panic!("expected three stages: {bases:?}") };
    BaseImages { rust: rust.to_owned(), debian: debian.to_owned() }
}

/// Creates stand-ins for both base images.
fn create_base_images(buildah: &Buildah) {
    let names = base_images();
    let base = buildah.debian().unwrap();
    base.commit(&names.debian).unwrap();
    base.copy(Path::new(&*WALPOST), "/prebuilt").unwrap();
    let scratch = Scratch::new("notices").unwrap();
    let notices = scratch.path().join("notices");
    fs::write(&notices, output_of(xtask().arg("notices"))).unwrap();
    base.copy(&notices, "/notices").unwrap();
    base.shell(STAND_IN_CARGO).unwrap();
    base.commit(&names.rust).unwrap();
}

/// Builds the image `walpost`. `options` are those of `buildah build`.
fn build(buildah: &Buildah, options: &[&str]) -> walpost_testkit::servers::Result<String> {
    let build = ["build", "--pull-never", "--network=host", "--tag=walpost"];
    buildah.call(&[&build, options, &[root().to_str().unwrap()]].concat())
}

#[test]
#[ignore = "slow: builds the container image"]
fn image_relays_events_as_a_numeric_user() {
    let buildah = Buildah::new().unwrap_or_else(|error| panic!("{error}"));
    create_base_images(&buildah);
    build(&buildah, &[]).unwrap();
    assert_image_works(&buildah, "image", &["librdkafka", "OpenSSL", "tokio"]);
}

#[test]
#[ignore = "slow: builds the container image"]
fn image_wraps_the_binary_of_an_archive() {
    let buildah = Buildah::new().unwrap_or_else(|error| panic!("{error}"));
    // The store has no Rust image, so the build fails if it starts the stage that compiles.
    buildah.debian().unwrap().commit(&base_images().debian).unwrap();
    let unpacked = Scratch::new("unpacked").unwrap();
    let directory = unpacked.path();
    output_of(
        Command::new("tar").args(["--strip-components=1", "-xf"]).arg(artifact(".tar.gz")).current_dir(directory),
    );
    let context = format!("--build-context=binary={}", directory.display());
    build(&buildah, &[&context]).unwrap();
    // The archive of a debug binary has no notice for OpenSSL, because that binary uses the system's library.
    assert_image_works(&buildah, "wrapped_image", &["librdkafka", "tokio"]);

    let wrapped = buildah.container("walpost").unwrap().root().unwrap().join("usr/local/bin/walpost");
    output_of(Command::new("cmp").arg(wrapped).arg(directory.join("walpost")));

    fs::write(directory.join("walpost"), "#!/missing/loader\n").unwrap();
    let error = build(&buildah, &[&context]).unwrap_err().to_string();
    assert!(error.contains("RUN walpost --version"), "{error}");
}

/// Asserts that the image `walpost` has its user, its files and the notices of `components`, and that it relays events.
fn assert_image_works(buildah: &Buildah, label: &str, components: &[&str]) {
    let image: Value = serde_json::from_str(&buildah.call(&["inspect", "--type=image", "walpost"]).unwrap()).unwrap();
    let settings = &image["OCIv1"]["config"];
    assert_eq!(settings["User"], "999:999");
    let container = buildah.container("walpost").unwrap();
    assert_eq!(container.shell("echo $(id -u):$(id -g)").unwrap(), "999:999");
    container.shell("touch /var/lib/walpost/checkpoint; test -s /etc/ssl/certs/ca-certificates.crt").unwrap();
    assert_stripped(&container.root().unwrap().join("usr/local/bin/walpost"));

    let licences = container.shell("cd /usr/share/doc/walpost; cat LICENSE-APACHE LICENSE-MIT NOTICES").unwrap();
    for component in components {
        assert!(licences.lines().any(|line| line.starts_with(component)), "{component} has no notice");
    }

    // `buildah run` applies the image's user and environment, but not its entry point and command.
    let words = ["Entrypoint", "Cmd"].into_iter().flat_map(|key| settings[key].as_array().unwrap());
    let command: Vec<&str> = words.map(|word| word.as_str().unwrap()).collect();
    assert_relays(label, |config, until| {
        let volume = format!("--volume={}:{CONFIG}:ro", config.display());
        container.run(&[&volume], &[&command, until].concat()).unwrap();
    });
}
