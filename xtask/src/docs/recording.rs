//! Records the README's terminal session with VHS, against a temporary PostgreSQL server.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use walpost_testkit::servers::{Postgres, Scratch, Tool};

use crate::cargo::{target_directory, workspace};
use crate::files::output_of;

pub(super) fn record() -> Result<()> {
    say!("==> Recording the terminal session");
    let postgres = Postgres::builder().setting("fsync", "on").setting("max_slot_wal_keep_size", "10GB").start()?;
    postgres.psql("postgres", "CREATE DATABASE shop")?;

    let mut vhs = Tool::VHS.command()?;
    // VHS needs ttyd and FFmpeg, which are installed beside it.
    let tools = directory_of(&vhs)?;
    let jq = directory_of(&Tool::JQ.command()?)?;
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = [target_directory()?.join("debug"), tools, jq].into_iter().chain(env::split_paths(&inherited));
    vhs.env("PATH", env::join_paths(path)?);
    vhs.env("DATABASE_URL", postgres.url("shop"));
    vhs.env("WALPOST_HTTP__LISTEN", "off");
    // Chromium's sandbox does not work as root.
    vhs.env("VHS_NO_SANDBOX", "true");

    let directory = Scratch::new("recording")?;
    let images = workspace().join("docs/images");
    vhs.arg(images.join("first-event.tape")).arg("--output").arg(images.join("first-event.gif"));
    output_of(vhs.current_dir(directory.path())).map(drop)
}

fn directory_of(tool: &Command) -> Result<PathBuf> {
    Ok(Path::new(tool.get_program()).parent().context("a tool has no directory")?.to_owned())
}
