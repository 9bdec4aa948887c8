//! A view with a changelog topic on a member that does not lead.
//!
//! The view advances and is readable as on the leader, but writes nothing. Its checkpoint must never contain a change
//! that the topic lacks, because this member may have to continue the topic from it.

use std::time::{Duration, Instant};

use daybook_dataflow::ZBatch;

use crate::runner::RunError;
use crate::step::{Live, cannot_encode};

/// How long a checkpoint waits for the leader to write the topic up to the view's position, and how often it looks.
const WAIT_MAX: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The time until the next attempt, if the leader did not.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Live<'_> {
    /// Starts or stops writing the topic if leadership has changed.
    pub fn follow_leadership(&mut self) -> Result<(), RunError> {
        let Some(changelog) = &mut self.changelog else { return Ok(()) };
        let term = self.runner.shard.leads().map(|leadership| leadership.term);
        if term == changelog.writer.as_ref().map(|writer| writer.term) || !changelog.start_writing(self.runner)? {
            return Ok(());
        }
        let Some(unwritten) = self.align_with_topic()? else {
            return Err(RunError::Reopen(
                "its changelog topic lacks changes that the view no longer retains".to_owned(),
            ));
        };
        self.emit(&self.codec.combine(unwritten).map_err(cannot_encode)?, true)?;
        self.resume_changelog()
    }

    /// Whether a checkpoint at the current position could continue the topic.
    pub fn may_checkpoint(&mut self) -> Result<bool, RunError> {
        let Some(changelog) = self.changelog.as_ref().filter(|changelog| changelog.writer.is_none()) else {
            return Ok(true);
        };
        if changelog.postponed.is_some_and(|since| since.elapsed() < RETRY_INTERVAL) {
            return Ok(false);
        }
        let began = Instant::now();
        while began.elapsed() < WAIT_MAX {
            if self.align_with_topic()?.is_some_and(|unwritten| unwritten.iter().all(ZBatch::is_empty)) {
                return Ok(true);
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
        if let Some(changelog) = &mut self.changelog {
            changelog.postponed = Some(began);
        }
        Ok(false)
    }

    /// Records which entries of the topic the view's rows reflect. Returns the changes that the topic lacks, or `None` if
    /// they are not known.
    fn align_with_topic(&mut self) -> Result<Option<Vec<ZBatch>>, RunError> {
        let Some(changelog) = &mut self.changelog else { return Ok(None) };
        let last = changelog.last_entry(self.runner)?;
        let kept = self.runner.shared.kept.read();
        let Some(kept) = kept.as_ref() else { return Ok(None) };
        changelog.ahead = None;
        Ok(match last {
            // Compaction may have removed all entries of an empty view, so the sequence is kept.
            None => (kept.result.count() == 0).then(Vec::new),
            Some(last) if last.position.includes(&self.position) => {
                changelog.emitted = last.sequence.saturating_sub(1);
                changelog.ahead = Some(last);
                Some(Vec::new())
            }
            Some(last) if last.is_exact && self.is_exact => {
                changelog.emitted = last.sequence;
                let changes = kept.window.after(last.position.lsn).ok();
                changes.map(|changes| changes.map(|change| change.batch.clone()).collect())
            }
            Some(_) => None,
        })
    }
}
