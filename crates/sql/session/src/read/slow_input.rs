//! Makes a time-out name the table or view that has caused it.
//!
//! A statement waits for the relations that it reads, but the slow one can be several views before those. The wait can end
//! through `daybook.wait_ms` or through `statement_timeout`, which drops it from outside. So an [`UnfinishedWait`] leaves its
//! relations in the session, and the error is completed when the statement has ended.
//!
//! Tables with keys and materialized views follow the log in the background, so a statement waits until they have
//! reached the position at which it reads. A `ViewHandle` refers to one of them, and its `Delay` says how far it is
//! behind. `ReadAt` is the state of the session that outlives the wait.

use std::time::Duration;

use daybook_query::{SqlError, without_marks};
use daybook_text::sqlstate;
use daybook_view::{Delay, ViewHandle};
use tokio::time::Instant;

use crate::context::read_at::ReadAt;
use crate::plan::catalog::view_operators::{sees_figures, sees_operators};
use crate::plan::inputs::Uses;
use crate::plan::names::SessionNames;

const DESCRIPTION_CHARS_MAX: usize = 200;
const HINT: &str = "daybook.view_operators shows where the time of each table and view goes";

/// Notes the stored inputs of a plan in [`ReadAt::awaited`] when it is dropped, unless it was finished.
pub(crate) struct UnfinishedWait<'a> {
    at: &'a ReadAt,
    uses: Option<&'a Uses>,
    began: Instant,
}

impl<'a> UnfinishedWait<'a> {
    pub fn new(at: &'a ReadAt, uses: &'a Uses, began: Instant) -> Self {
        Self { at, uses: Some(uses), began }
    }

    pub fn finish(&mut self) {
        self.uses = None;
    }
}

impl Drop for UnfinishedWait<'_> {
    fn drop(&mut self) {
        if let Some(uses) = self.uses {
            *self.at.awaited.lock() = Some((uses.stored().cloned().collect(), self.began.elapsed()));
        }
    }
}

/// Completes the error of a statement, if that has ended while it waited for a table or a view.
pub(crate) fn explain_wait(error: SqlError, at: &ReadAt, names: impl FnOnce() -> SessionNames) -> SqlError {
    let awaited = at.awaited.lock().take();
    match awaited.filter(|_| error.sqlstate == sqlstate::QUERY_CANCELED) {
        Some((relations, waited)) => name_slow_input(error, &names(), &relations, waited),
        None => error,
    }
}

/// Adds the first slow input of the `awaited` relations to a time-out, if there is one and the user may see it. If view
/// `c` reads `b`, which reads the slow view `a`, all three are behind. `Delay::cause` then returns `a`.
pub(crate) fn name_slow_input(
    mut error: SqlError,
    names: &SessionNames,
    awaited: &[ViewHandle],
    waited: Duration,
) -> SqlError {
    // While clients write, every relation is slightly behind. That does not explain a long wait.
    let delays = awaited.iter().filter(|relation| !relation.is_elsewhere()).map(ViewHandle::delay);
    let Some(longest) = delays.max_by_key(Delay::length).filter(|delay| delay.length() > waited / 2) else {
        return error;
    };

    let cause = longest.cause();
    let definitions = names.shared.definitions();
    let definition = definitions.get(&cause.relation.name());
    let Some(definition) = definition.filter(|found| sees_figures(&names.privileges, found, &definitions)) else {
        return error;
    };

    let kind = if cause.relation.is_table() && !definition.is_scheduled() { "table" } else { "view" };
    let slow = format!("{kind} \"{}\" {}", definition.name, condition(&cause));
    // Drivers recognize PostgreSQL's messages for a cancelled statement, so those stay as they are.
    if !cause.relation.is_same(&longest.relation) && !error.message.starts_with("canceling statement") {
        error.message = format!("{}, because {slow}", error.message);
    }

    let cost = cost(&cause.relation, sees_operators(names, definition, &cause.relation));
    let explanation = format!("the first slow input: {slow}, and {cost}");
    error.detail = Some(error.detail.map_or_else(|| explanation.clone(), |detail| format!("{detail}; {explanation}")));
    error.hint = Some(error.hint.map_or_else(|| HINT.to_owned(), |hint| format!("{HINT}; {hint}")));
    error
}

fn condition(delay: &Delay) -> String {
    match delay.age {
        _ if delay.relation.is_stopped() => "has stopped".to_owned(),
        _ if delay.relation.awaits_source() => "waits for its source".to_owned(),
        Some(age) => format!("is {:.1} s behind", age.as_secs_f64()),
        None => "is being opened or built".to_owned(),
    }
}

fn cost(relation: &ViewHandle, shows_operators: bool) -> String {
    let used = relation.processor_use();
    let share = format!("has recently used {:.0}% of a core", used.share * 100.0);
    let parts = if shows_operators && used.share > 0.0 { relation.costs() } else { Vec::new() };
    let Some(most) = parts.iter().max_by(|left, right| left.used.share.total_cmp(&right.used.share)) else {
        return share;
    };

    let description: String = without_marks(&most.description()).chars().take(DESCRIPTION_CHARS_MAX).collect();
    format!("{share}, {:.0}% of that in {description}", (most.used.share / used.share).min(1.0) * 100.0)
}
