//! Schedules the checks with which a sink notices that its target has lost rows, and has the check for sinks that
//! append.
//!
//! A target can keep the position of a sink and lose its rows, as after `TRUNCATE`. Appended rows have no key by which
//! the sink could look for them. So it only notices that all of them are gone, or a loss that the target reports. It
//! does not send them again, because the user may have removed them on purpose. Instead it *parks* one entry that says
//! what is missing. That entry is listed with the refused rows until a user skips it.
//!
//! [`TargetWriter`] (`writer.rs`) passes the rows of one connection to the target. Its `checks` is the
//! [`CheckSchedule`], `uncommitted` has the writes since the last commit, and `progress` is what the log stores about
//! the sink. `progress.has_appended` says that the target must have some rows. `announce` stores in the log that the
//! target may get rows of an LSN. A sink that appends has only the table 0, and `note_written` with 0 rows makes the
//! next commit include a table.

use std::time::Duration;

use daybook_connector_api::sink::{RefusedRows, SinkBatch, TargetError, TargetOptions};
use daybook_connector_statements::sink::{CHECK_OPTION, SinkOptions};
use tokio::time::Instant;

use super::{Input, TargetWriter};
use crate::fault::Fault;
use crate::parking::{Parked, RowId};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(10);
/// With many tables, the checks of different tables are at least this far apart, unless the option is lower.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A pause is at least this many times as long as the check before it, so a slow target is checked less often.
const PAUSE_FACTOR: u32 = 20;
/// A sink of upserts checks a few keys at a time. The keys at which it continues, its *cursors*, are written to the log
/// once in this many intervals.
const SAVE_INTERVALS: u32 = 6;

/// The times of the checks of one connection.
pub(crate) struct CheckSchedule {
    /// `None` if the user has turned the checks off.
    pause: Option<Duration>,
    next: Instant,
    save_interval: Duration,
    saved_at: Option<Instant>,
}

impl CheckSchedule {
    /// The first check is due at once.
    pub fn new(options: &SinkOptions, tables: usize) -> Result<Self, TargetError> {
        let is_off = options.text(CHECK_OPTION).is_some_and(|text| text.eq_ignore_ascii_case("off"));
        if is_off {
            return Ok(Self { pause: None, next: Instant::now(), save_interval: Duration::MAX, saved_at: None });
        }

        let given = TargetOptions::from_iter(options.text(CHECK_OPTION).map(|text| (CHECK_OPTION, text)));
        let interval = given.duration(CHECK_OPTION)?.unwrap_or(INTERVAL_DEFAULT);
        if interval.is_zero() {
            return Err(TargetError::Invalid(format!("the option {CHECK_OPTION} must be above zero, or 'off'")));
        }
        let pause = (interval / tables.max(1) as u32).max(interval.min(PAUSE_MIN));
        let save_interval = interval.saturating_mul(SAVE_INTERVALS);
        Ok(Self { pause: Some(pause), next: Instant::now(), save_interval, saved_at: None })
    }

    pub fn is_off(&self) -> bool {
        self.pause.is_none()
    }

    /// Schedules the check after one that `began` at that time.
    pub fn end_check(&mut self, began: Instant) {
        self.next = Instant::now() + self.pause.unwrap_or_default().max(began.elapsed() * PAUSE_FACTOR);
    }

    /// Whether the caller must store the cursors now. That is so after the first check, so that short connections advance too.
    pub fn take_due_save(&mut self) -> bool {
        let is_due = self.saved_at.is_none_or(|time| time.elapsed() >= self.save_interval);
        if is_due {
            self.saved_at = Some(Instant::now());
        }
        is_due
    }
}

impl TargetWriter {
    /// A check waits for a commit, so that the target must have all rows that were sent.
    pub fn is_check_due(&self) -> bool {
        !self.checks.is_off() && self.checks.next <= Instant::now() && self.uncommitted.is_none()
    }

    /// Writes and commits upserts that the target should already have. Refused rows are returned and not parked,
    /// because a user can have skipped them. The batch must fit into one write.
    pub async fn write_again(&mut self, table: usize, batch: SinkBatch) -> Result<Vec<RefusedRows>, Fault> {
        self.announce(batch.lsn).await?;
        let batch = SinkBatch { version: self.next_version()?, ..batch };
        self.note_written(table, 0);

        let mut refused = self.connection.target.write(table, &batch).await?;
        refused.extend(self.connection.target.flush().await?);
        self.commit().await.map(|()| refused)
    }

    pub(super) async fn check_appends_if_due(&mut self) -> Result<(), Fault> {
        if self.input.is_upserts() || !self.is_check_due() {
            return Ok(());
        }

        let began = Instant::now();
        if let Some(loss) = self.connection.target.take_loss(0) {
            self.park_loss(
                RowId::EmptiedTarget,
                format!(
                    "the target can lack appended rows, because {loss}. To accept the loss, remove its entry in \
                 daybook.parked_rows with ALTER SINK … SKIP. If rows are removed on purpose, set check_interval = 'off'"
                ),
            )?;
            // Make the next commit happen even without rows. Until then, the target would report the loss to each new
            // connection.
            self.note_written(0, 0);
        }
        self.check_appends().await?;
        self.checks.end_check(began);
        Ok(())
    }

    /// Parks an entry if the target has none of the rows that were committed. Call it also before a commit, whose rows would
    /// hide the loss.
    pub(super) async fn check_appends(&mut self) -> Result<(), Fault> {
        if self.checks.is_off() || !self.progress.has_appended || !self.connection.target.is_empty(0).await? {
            return Ok(());
        }

        let offsets = self.progress.committed.as_ref().map(|committed| committed.offsets.clone()).unwrap_or_default();
        let (missing, remedy) = match self.input {
            Input::Records(_) => (
                format!("the rows of the records before the offsets {offsets:?}"),
                "run ALTER SINK … RELOAD, which sends the records that the topic still has",
            ),
            _ => (
                format!("the first {} rows of the result", offsets.iter().sum::<i64>()),
                "drop the sink and create it again",
            ),
        };
        let reason = format!(
            "the target was emptied, so it lacks {missing}. To send them again, {remedy}. To accept the loss, remove its \
             entry in daybook.parked_rows with ALTER SINK … SKIP"
        );
        self.progress.has_appended = false;
        self.park_loss(RowId::EmptiedTarget, reason)
    }

    /// Parks an entry that reports missing or wrong rows in the target, until a user skips it.
    pub fn park_loss(&mut self, row: RowId, reason: String) -> Result<(), Fault> {
        tracing::error!(sink = self.connection.log.name, reason, "the target of a sink can differ from its input");
        let entry = Parked {
            row,
            order_key: None,
            is_waiting: false,
            is_delete: false,
            lsn: self.position.lsn,
            time: self.connection.log.shard.now(),
            shown: "{}".to_owned(),
            reason,
        };
        self.parking.park(entry, &mut self.progress.last_parked_id)
    }
}
