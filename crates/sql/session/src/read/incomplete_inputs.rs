//! Keeps a statement from returning a result that is known to be incomplete.
//!
//! Three things make a result incomplete for a while, and the statement waits for all of them in the same way:
//!
//! - A source has not copied or corrected all rows of a table that the statement reads, also through views.
//! - A migration has added or changed a column that it reads, and the source has not delivered the values.
//! - A view has rows that were erased, and its new state is still being built.
//!
//! A result that waiting cannot correct fails at once (`context/captured_inputs.rs`). Invalid records are found only
//! while they are read, so the scans report them.

use std::time::Duration;

use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::Lsn;

use super::choose_read_lsn::{WaitLimit, seconds};
use crate::authorize::privileges::Privileges;
use crate::context::captured_inputs::Uncopied;
use crate::context::notices::counted;
use crate::context::settings::Settings;
use crate::plan::Planned;

/// The pause between two tests while a reader waits.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a reader waits for.
pub(crate) enum Awaited {
    Rows(Uncopied),
    Values,
    /// The name of the view.
    Erasure(String),
}

/// The reader of a plan.
#[derive(Clone, Copy)]
pub(crate) struct Completeness<'a> {
    pub planned: &'a Planned,
    pub privileges: &'a Privileges,
    pub settings: &'a Settings,
}

impl Completeness<'_> {
    /// Why the result at `lsn` would be incomplete. Fails if it would be wrong. `is_past` says that the client has chosen
    /// that position, at which a later column is NULL.
    pub fn awaited_at(self, lsn: Lsn, is_past: bool) -> Result<Option<Awaited>, SqlError> {
        let Self { planned, privileges, settings } = self;
        let shared = &privileges.shared;
        if let Some((name, _)) =
            planned.uses.views.iter().find(|(_, view)| daybook_view::erasure::has_erased_rows(&shared.views, view))
        {
            return Ok(Some(Awaited::Erasure(name.clone())));
        }
        if planned.captured.is_empty() || settings.allows_incomplete() {
            return Ok(None);
        }

        let uncopied = planned.captured.first_uncopied(shared, lsn);
        if let Some(table) = uncopied.map_err(|error| privileges.redact(error, &planned.uses.view_inputs))? {
            return Ok(Some(Awaited::Rows(table)));
        }
        let has_values = is_past || planned.changed_columns.have_values_at(lsn, shared);
        Ok((!has_values).then_some(Awaited::Values))
    }

    /// Waits until the present result is complete, and returns an LSN at which it is. If a view of the plan is replaced
    /// meanwhile, it fails with a conflict, after which the caller plans again.
    pub async fn wait(self, limit: WaitLimit<'_>) -> Result<Lsn, SqlError> {
        let shared = &self.privileges.shared;
        let _waiting = daybook_account::WaitTimer::start();
        loop {
            let lsn = shared.shard.applied();
            let Some(awaited) = self.awaited_at(lsn, false)? else { return Ok(lsn) };
            if self.planned.has_replaced_view(shared) {
                return Err(self.conflict(&awaited));
            }
            if limit.is_over() {
                return Err(self
                    .error(&awaited, sqlstate::QUERY_CANCELED)
                    .with_detail(format!("the statement waited for {}", seconds(limit.wait))));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The error for a transaction whose position is from before the result became complete.
    pub fn conflict(self, awaited: &Awaited) -> SqlError {
        self.error(awaited, sqlstate::SERIALIZATION_FAILURE).with_hint("run the transaction again")
    }

    /// Describes `awaited`, with its progress.
    pub fn error(self, awaited: &Awaited, code: &'static str) -> SqlError {
        let (message, status) = match awaited {
            Awaited::Rows(Uncopied { relation, work, state, rows }) => {
                // The numbers include the rows that a view or a policy hides.
                let uses = &self.planned.uses;
                let shows_rows =
                    uses.restricted.is_empty() && self.privileges.first_denied(&uses.view_inputs).is_none();
                let rows = rows.filter(|_| shows_rows);
                let progress =
                    rows.map(|rows| format!(" ({} of about {})", rows.copied, counted(rows.of_about, "row")));
                let message = format!(
                    "\"{relation}\" is incomplete: its source has not {work}{}, and {state}",
                    progress.unwrap_or_default()
                );
                (message, "daybook.source_tables")
            }
            Awaited::Values => (
                "the statement reads a column whose values have not arrived since a migration".to_owned(),
                "daybook.source_tables",
            ),
            Awaited::Erasure(view) => (
                format!("view \"{view}\" has erased rows, and cannot be read until it is built again"),
                "daybook.erasures",
            ),
        };
        SqlError::new(code, message)
            .with_hint(format!("SET daybook.wait_ms to wait longer; {status} shows the progress"))
    }
}
