//! `walpost init`: prepares the database, and shows what it does.

use crate::backends::setup::{Asker, Preparation, create_letters, is_out_of_order};
use crate::config::Settings;
use crate::exit::{Exit, Outcome};
use crate::telemetry::lock_wait;

/// How `walpost init` goes about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Init {
    /// Create the outbox tables too.
    pub with_outbox: bool,
    /// Print the SQL and run nothing.
    pub is_dry_run: bool,
}

/// Creates what is missing in the database.
///
/// # Errors
/// The database cannot be reached, or refuses, or something is in the way.
pub async fn init(settings: Settings, options: Init) -> Outcome {
    lock_wait::reporting(settings.source().connection(), |wait| complain!("{wait}"), prepare(&settings, options)).await
}

async fn prepare(settings: &Settings, options: Init) -> Outcome {
    let asker = Asker::Operator { with_outbox: options.with_outbox };
    let mut preparation = Preparation::look(settings, asker, is_out_of_order).await?;
    preparation.review(settings).await?;
    preparation.refuse_obstacles()?;
    if options.is_dry_run {
        say!("{}", preparation.plan.to_string().trim_end());
        say!("-- nothing was run");
        preparation.refuse_lacks()?;
        return Ok(Exit::Success);
    }
    preparation.refuse_lacks()?;
    say!("{}", preparation.plan.to_string().trim_end());
    if let Some(made) = create_letters(settings).await? {
        say!("-- {made}");
    }
    let (applied, position) = preparation.apply(settings).await?;
    for unpublished in &applied.unpublished {
        say!("-- note: {unpublished}");
    }
    for warning in preparation.warnings(settings).await {
        say!("-- note: {warning}");
    }
    match position {
        Some(position) => say!("-- first checkpoint at {position}, in {}", preparation.store.place()),
        None => say!("-- the checkpoint stays as it is"),
    }
    say!("-- done; to publish, run: walpost run");
    Ok(Exit::Success)
}
