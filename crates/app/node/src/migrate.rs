//! Migrates the data directory of a server that is about to start, if an older release has written it.
//!
//! The embedded library does this by itself, but it has no SQL engine. The server adds that part.

use std::thread;

use anyhow::Context;
use daybook::DataDir;
use daybook_migration::Progress;
use daybook_migration_sql::SqlEngine;
use daybook_session::STACK_BYTES;
use daybook_settings::Settings;
use rustix::process::{Signal, getpid, kill_process};

/// Blocks until the directory has the current format.
pub(crate) fn migrate_directory(settings: &Settings) -> anyhow::Result<()> {
    let fatal_step = settings.node.kill_migration_at_step;
    let mut progress = Progress::with_observer(move |step| {
        if Some(step) == fatal_step {
            kill_process(getpid(), Signal::KILL).expect("a process may signal itself");
        }
    });

    // The migration plans queries, which needs the stack of a session.
    thread::scope(|scope| {
        let migrate = || DataDir::migrate(&settings.data, Some(&SqlEngine), &mut progress);
        let thread = thread::Builder::new().name("migration".to_owned()).stack_size(STACK_BYTES);
        let migrated = thread.spawn_scoped(scope, migrate).context("can't start the migration")?.join();
        Ok(migrated.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}
