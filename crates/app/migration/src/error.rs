//! Why a migration stops. Each message names what the operator can do next. The caller adds the path of the directory.

use std::fmt::Display;

use thiserror::Error;

const MIB: u64 = 1024 * 1024;

#[derive(Debug, Error)]
pub enum MigrationError {
    #[error("another daybook process uses it; stop that process")]
    InUse,
    #[error(
        "Daybook 0.2 has not stopped cleanly ({cause}). Open the directory with Daybook 0.2 (commit f50e8460), and stop \
         that server with SIGTERM. In a cluster, stop the applications first, and then all members at the same time"
    )]
    NotStopped { cause: String },
    #[error(
        "the migration needs {} MiB of free disk space, but only {} MiB are free; free some space, and start again",
        needed_bytes.div_ceil(MIB),
        free_bytes / MIB
    )]
    DiskSpace { needed_bytes: u64, free_bytes: u64 },
    #[error("it has SQL definitions, which the embedded library cannot convert; start `daybook serve` on it once")]
    NeedsServer,
    #[error(
        "the state of some tables or views cannot be converted, so the directory still has the format of Daybook 0.2. Open it \
         with that version (commit f50e8460), do what each line says, and stop the server:\n{}",
        relations.join("\n")
    )]
    WouldLoseResults { relations: Vec<String> },
    #[error("can't {action}: {cause}. No data is lost; remove the cause, and start again")]
    Failed { action: String, cause: String },
}

/// Adds to a failure what the migration was doing.
pub trait Context<T> {
    /// `action` continues the word "can't".
    fn context<A: Into<String>>(self, action: impl FnOnce() -> A) -> Result<T, MigrationError>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context<A: Into<String>>(self, action: impl FnOnce() -> A) -> Result<T, MigrationError> {
        self.map_err(|cause| MigrationError::Failed { action: action().into(), cause: cause.to_string() })
    }
}
