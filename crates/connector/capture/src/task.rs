//! The task of one source: captures changes, writes them, and restarts after an error, until it is stopped.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::ProposeError;
use daybook_event_store::EventStore;
use daybook_postgres::{Capture, Keeper, Mark};
use daybook_source::{SourceDefinition, SourceState, SourceStatus};
use daybook_world::Backoff;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::error::SourceTaskError;
use crate::follow_columns::ColumnFollower;
use crate::meter::Meter;
use crate::writer::{PendingStep, Writer, check};

/// Maximum number of steps proposed but not yet applied. Meanwhile, new changes accumulate into a larger step.
const STEPS_IN_FLIGHT_MAX: usize = 4;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// After running this long, a failure is treated as unrelated to earlier failures.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct Task {
    pub store: EventStore,
    pub source: Arc<SourceDefinition>,
    pub status: watch::Sender<SourceStatus>,
    /// The task stops when this becomes true or its sender is dropped.
    pub stop: watch::Receiver<bool>,
}

impl Task {
    pub async fn run(mut self) {
        let name = self.source.name.clone();
        if self.source.paused {
            self.is(SourceState::Paused);
            return;
        }

        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let started = Instant::now();
            let Err(ended) = self.capture().await else { return };

            let logged = match &ended {
                SourceTaskError::Capture(error) => error.for_log(),
                SourceTaskError::Event(_) => "an event cannot be appended; daybook.sources has the reason".to_owned(),
                SourceTaskError::Encode { .. } => {
                    "a row does not fit its schema; daybook.sources has the reason".to_owned()
                }
                other => other.to_string(),
            };
            let (reason, remedy, stops) = match ended {
                // The log is closed.
                SourceTaskError::Propose(ProposeError::Closed | ProposeError::NotLeader) => return,
                SourceTaskError::Capture(error) => (error.what, error.remedy, error.stops),
                other => (other.to_string(), None, false),
            };
            if stops {
                error!(source = name, reason = logged, remedy, "the source has stopped");
                self.is(SourceState::Stopped { reason, remedy });
                self.stopped().await;
                return;
            }

            warn!(source = name, reason = logged, remedy, "restarting the source");
            self.is(SourceState::Retrying { reason, remedy });
            if started.elapsed() > HEALTHY_AFTER {
                backoff.reset();
            }
            tokio::select! {
                () = sleep(backoff.next_pause()) => {}
                () = self.stopped() => return,
            }
        }
    }

    fn is(&self, state: SourceState) {
        self.status.send_modify(|status| status.state = state);
    }

    async fn stopped(&mut self) {
        // An error means that the sender was dropped.
        let _ = self.stop.wait_for(|stops| *stops).await;
    }

    /// Returns `Ok` only after a stop request; all of its proposals are then decided.
    async fn capture(&mut self) -> Result<(), SourceTaskError> {
        let mut writer = Writer::open(self.store.clone(), Arc::clone(&self.source)).await?;
        let mut capture = Capture::open(&self.source, &writer.progress(), self.status.clone())?;
        let mut follower = ColumnFollower::new(self.store.shard().clone(), Arc::clone(&self.source), writer.progress());
        let (sender, answers) = mpsc::channel(STEPS_IN_FLIGHT_MAX);
        let mut keeping = tokio::spawn(keep(answers, capture.keeper(), self.status.clone()));
        let meter = Meter::new(&self.source.name);
        info!(source = self.source.name, "the source is connected");
        let ended = loop {
            let step = tokio::select! {
                step = follower.next_step(&mut capture) => step,
                ended = &mut keeping => return Err(joined(ended)),
                () = self.stopped() => break Ok(()),
            };
            let written = match step {
                Ok(step) => {
                    let mark = step.mark;
                    meter.step(&step, &self.status.borrow());
                    writer.write(step).await.map(|pending| pending.map(|pending| (mark, pending)))
                }
                Err(error) => Err(error),
            };
            match written {
                Ok(Some(pending)) => {
                    if sender.send(pending).await.is_err() {
                        return Err(joined(keeping.await));
                    }
                }
                Ok(None) => {}
                Err(error) => break Err(error),
            }
        };
        drop(capture);
        drop(sender);
        let kept = keeping.await;
        ended.and(if matches!(kept, Ok(Ok(()))) { Ok(()) } else { Err(joined(kept)) })
    }
}

/// Reports to the capture which steps are stored in the log.
async fn keep(
    mut answers: mpsc::Receiver<(Mark, PendingStep)>,
    keeper: Keeper,
    status: watch::Sender<SourceStatus>,
) -> Result<(), SourceTaskError> {
    while let Some((mark, pending)) = answers.recv().await {
        check(pending.await?.answer)?;
        keeper.kept(mark);
        status.send_modify(|status| status.lsn = mark.lsn());
    }
    Ok(())
}

fn joined(ended: Result<Result<(), SourceTaskError>, tokio::task::JoinError>) -> SourceTaskError {
    match ended {
        Ok(Err(ended)) => ended,
        _ => SourceTaskError::Internal,
    }
}
