//! The main loop of a database source: takes each step from the capture, and writes it to the log.
//!
//! The *capture* reads PostgreSQL or MySQL, and implements [`Changes`]. A *step* is some of its records together with
//! its position. For each step, the loop registers new columns, alters the SQL tables, diverts the rows of tables that
//! are being copied a second time, and proposes the rest.
//!
//! The order matters. A record needs its schema version before a SQL table or a second copy can read it, and a SQL
//! table must have its new columns before the records arrive. If the changes of a table are held back for a second
//! copy, its definition must say so before the step is written, so that sinks wait.
//!
//! A few steps can be in flight. A separate task confirms each one when it is applied, and only then may the database
//! discard its changes.
//!
//! `StepWriter` (`writer.rs`) proposes the steps to the log. Its `write` returns `None` for a part of a transaction
//! that a later step commits. If it cannot write a record, it adds the topic to `refused`, and omits its records until
//! the capture has stopped that table. A *schema version* lists the names and ids that a table's columns had at one
//! time. A *second copy* repairs a topic after a change that the database has not logged. A `Mark` identifies a step
//! when the `Keeper` confirms it to the capture.

use bytes::Bytes;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::comparer::Comparer;
use crate::follow_columns::ColumnFollower;
use crate::schema_versions::SchemaVersions;
use crate::writer::{PendingStep, check};
use crate::{CaptureStep, Keeper, Mark, StepWriter};

/// Maximum number of steps proposed but not yet applied. Meanwhile, new changes accumulate into a larger step.
const STEPS_IN_FLIGHT_MAX: usize = 4;

/// The copied rows and the changes of a database, in one ordered sequence.
pub trait Changes: Send {
    /// Waits for the next step. It is not called again after it was cancelled.
    fn next(&mut self) -> impl Future<Output = Result<CaptureStep, CaptureError>> + Send;

    /// The handle for confirming stored steps.
    fn keeper(&self) -> Keeper;

    /// The current progress, for [`Upstream::tables`], if the result of that may have changed since the last call.
    fn take_column_change(&mut self) -> Option<Bytes>;

    /// Reports that records of a topic were not written. The capture must stop its table, and then count this call in
    /// [`CaptureStep::refusals_handled`].
    fn refuse(&mut self, topic: String, error: CaptureError);
}

impl StepWriter {
    /// Returns only with an error. `changes` must continue after [`Self::progress`].
    pub async fn follow(mut self, upstream: &dyn Upstream, mut changes: impl Changes) -> Result<(), CaptureError> {
        let mut follower = ColumnFollower::new(upstream, &self);
        let mut comparer = Comparer::new(&self);
        let mut versions = SchemaVersions::default();
        let (sender, answers) = mpsc::channel(STEPS_IN_FLIGHT_MAX);
        // In a task of its own, because a query of the database can block this one.
        let mut confirming = JoinSet::new();
        confirming.spawn(confirm(answers, changes.keeper(), self.context.clone()));

        loop {
            self.report_refusals(&mut changes);
            let mut step = tokio::select! {
                biased;
                Some(ended) = confirming.join_next() => return ended.map_err(|error| CaptureError::new(error.to_string()))?,
                step = follower.next_step(&mut changes) => step?,
            };

            let has_new_versions = versions.assign(&mut self, &mut step).await?;
            follower.prepare(&mut changes, &step, has_new_versions).await?;
            comparer.filter(&mut self, &mut step).await?;
            follower.set_held(comparer.lagging_topics()).await?;
            self.context.count(step.records.len() as u64, step.events.len() as u64);
            let mark = step.mark;
            let position = std::mem::take(&mut step.position);
            if let Some(pending) = self.write(step).await? {
                // If the writer has just refused a topic, the capture must learn that first. Otherwise it would take
                // the table as recovered when this step is confirmed.
                self.report_refusals(&mut changes);
                // If the task has ended, the next turn returns its error.
                let _ = sender.send((mark, position, pending)).await;
                comparer.answer(&self).await?;
            }
        }
    }

    fn report_refusals(&mut self, changes: &mut impl Changes) {
        // `WAIT FOR SOURCE` must know that confirmed steps may lack records.
        self.context.catch_ups.set_omitting(!self.refused.is_empty());
        for (topic, error) in self.refused.take_unreported() {
            changes.refuse(topic, error);
        }
    }
}

async fn confirm(
    mut answers: mpsc::Receiver<(Mark, String, PendingStep)>,
    keeper: Keeper,
    context: SourceContext,
) -> Result<(), CaptureError> {
    while let Some((mark, position, pending)) = answers.recv().await {
        check(pending.await?.answer)?;
        keeper.kept(mark);
        context.status.send_modify(|status| {
            status.lsn = mark.lsn;
            status.position = Some(position);
        });
    }
    Ok(())
}
