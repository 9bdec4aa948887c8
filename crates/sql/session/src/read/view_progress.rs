//! Sends notices with the progress of a materialized view while a statement waits for it.
//!
//! A new view must first process all its existing input, which can take minutes. Without these notices, a query of that
//! view would seem to hang.

use std::time::Duration;

use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_view::{ViewHandle, ViewState};
use daybook_world::Backoff;

use crate::context::notices::{Notices, counted};

/// The wait before the first notice. It doubles up to [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Waits for `ready`, and queues notices while the view is being built.
pub(crate) async fn report_until<T>(view: &ViewHandle, notices: &Notices, ready: impl Future<Output = T>) -> T {
    let mut ready = std::pin::pin!(ready);
    let mut backoff = Backoff::new(INTERVAL_MIN, INTERVAL_MAX);
    loop {
        if let Ok(result) = tokio::time::timeout(backoff.next_pause(), &mut ready).await {
            return result;
        }
        if let Some(progress) = describe(view) {
            notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, progress));
        }
    }
}

/// Returns `None` unless the view is being built, is catching up, or waits for a source.
pub(crate) fn describe(view: &ViewHandle) -> Option<String> {
    let status = view.status();
    let read = |done: u64, of: u64| {
        format!("{done} of {} read ({}%)", counted(of, "record"), done.saturating_mul(100) / of.max(1))
    };
    let progress = match status.state {
        ViewState::Live | ViewState::Opening if status.awaits_source => {
            "waits for the values of a column that a migration has changed; check in daybook.sources that its source is \
             neither paused nor stopped"
                .to_owned()
        }
        ViewState::Backfilling { done, of } => format!("is being built: {}", read(done, of)),
        ViewState::CatchingUp { done, of } => format!("is catching up: {}", read(done, of)),
        ViewState::Copying { from } => format!("is being copied from node {from}"),
        ViewState::Opening if status.lag_records > 0 => format!("is being built: {}", read(0, status.lag_records)),
        ViewState::Opening => "is being started".to_owned(),
        _ => return None,
    };
    Some(format!("view \"{}\" {progress}", view.name()))
}
