//! Starts and stops the work that only the leader of a shard may do, such as coordinating groups or aborting
//! transactions that have timed out.
//!
//! Such work is a *service*. It starts from the applied state whenever this node becomes the leader, so a failover uses
//! the same code as a restart. Protocols look up its current *run* for each request, and find none on a follower.
//!
//! Invariants:
//! - a service starts once per term in which this node leads, after all entries of earlier terms are applied;
//! - it proposes only in that term: the shard refuses later proposals, however slowly the service stops;
//! - the next run of a service starts only after the previous run has ended.

use std::pin::Pin;

use daybook_command::{ProposeError, ShardStatus, StatusWatch};
use daybook_types::{ShardId, Term};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::handle::ShardHandle;

/// Work that runs while this node leads a shard. The value holds what outlives a term, usually only options.
pub trait Service: Send + 'static {
    /// The name in logs and metrics.
    const NAME: &'static str;

    /// What requests use to reach the running service. `()` for pure background work.
    type Api: Clone + Send + Sync + 'static;

    /// Starts the service for one term. `shard` is fenced to that term.
    ///
    /// The future does the work, and must end soon after `stop` is signaled. If it ends earlier, the API stays available.
    fn start(&self, shard: ShardHandle, stop: StopSignal) -> (Self::Api, impl Future<Output = ()> + Send + 'static);
}

/// Signaled when leadership is lost or the node stops. In the second case the service can still propose its last commands.
#[derive(Clone, Debug)]
pub struct StopSignal(watch::Receiver<()>);

/// Starts and stops services as the leadership of one shard changes. Dropping it cancels them without waiting.
#[derive(Debug)]
pub struct Services {
    shard: ShardHandle,
    /// Dropped to stop the supervisors.
    running: watch::Sender<()>,
    supervisors: JoinSet<()>,
}

/// Reaches the current run of a service. Clones are cheap.
#[derive(Clone, Debug)]
pub struct ServiceHandle<Api> {
    current: watch::Receiver<Option<(Term, Api)>>,
    status: StatusWatch,
}

/// One service in one term.
struct Run {
    term: Term,
    work: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Dropped to signal the stop.
    running: watch::Sender<()>,
}

/// Starts a run and publishes its API. Given `None`, withdraws the API.
type SetTerm = Box<dyn FnMut(Option<Term>) -> Option<Run> + Send>;

impl Services {
    pub fn new(shard: ShardHandle) -> Self {
        Self { shard, running: watch::Sender::new(()), supervisors: JoinSet::new() }
    }

    pub fn shard(&self) -> &ShardHandle {
        &self.shard
    }

    /// Runs `service` in every term in which this node leads. If it leads now, the API is available when this returns.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn add<S: Service>(&mut self, service: S) -> ServiceHandle<S::Api> {
        let (publish, current) = watch::channel(None);
        let shard = self.shard.clone();
        let mut set_term: SetTerm = Box::new(move |term| {
            publish.send_replace(None);
            let term = term?;
            let (running, stop) = watch::channel(());
            let (api, work) = service.start(shard.fenced(term), StopSignal(stop));
            publish.send_replace(Some((term, api)));
            Some(Run { term, work: Box::pin(work), running })
        });
        let first = set_term(self.shard.leads().map(|leadership| leadership.term));
        let stop = StopSignal(self.running.subscribe());
        self.supervisors.spawn(supervise(S::NAME, self.shard.id(), first, set_term, self.shard.status(), stop));
        ServiceHandle { current, status: self.shard.status() }
    }

    /// Runs work on this member's own files until the services stop, whether or not the member leads.
    pub fn add_local<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        start: impl FnOnce(ShardHandle, StopSignal) -> F,
    ) {
        self.supervisors.spawn(start(self.shard.clone(), StopSignal(self.running.subscribe())));
    }

    /// Stops all services and waits until they have ended.
    pub async fn stop(mut self) {
        drop(self.running);
        while let Some(ended) = self.supervisors.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a service failed to start");
            }
        }
    }
}

impl<Api: Clone> ServiceHandle<Api> {
    /// The API of the current run. Use it for one request only.
    ///
    /// # Errors
    /// `NotLeader` if this node does not lead, or if the service is not running in the current term.
    /// `ReadOnly` on a server that follows a bucket, which has no leader to which a client could turn.
    pub fn get(&self) -> Result<Api, ProposeError> {
        if self.status.borrow().follows_bucket {
            return Err(ProposeError::ReadOnly);
        }

        let leading = leading_term(&self.status.borrow());
        match &*self.current.borrow() {
            Some((term, api)) if Some(*term) == leading => Ok(api.clone()),
            _ => Err(ProposeError::NotLeader),
        }
    }
}

impl StopSignal {
    /// Waits until the service must stop.
    pub async fn wait(&self) {
        // Nothing is ever sent, so this returns when the sender is dropped.
        let _ = self.0.clone().changed().await;
    }

    /// Runs `work` until it ends or the service must stop. The work must be safe to cancel at any await point.
    pub async fn cancel(self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.wait() => {}
            () = work => {}
        }
    }
}

async fn supervise(
    service: &'static str,
    shard: ShardId,
    mut run: Option<Run>,
    mut set_term: SetTerm,
    mut status: StatusWatch,
    stop: StopSignal,
) {
    let gauge = match shard.0 {
        0 => metrics::gauge!("daybook_service_running", "service" => service),
        // A series for each replica would outlive a move.
        _ => metrics::Gauge::noop(),
    };

    loop {
        let term = run.as_ref().map(|run| run.term);
        // In its own task, so that a panic ends one run and not the supervisor.
        let mut task = JoinSet::new();
        let running = run.map(|run| {
            tracing::debug!(service, term = run.term.0, "service started");
            gauge.set(1.0);
            task.spawn(run.work);
            run.running
        });
        let continues = loop {
            tokio::select! {
                biased;
                () = stop.wait() => break false,
                changed = status.wait_for(|status| leading_term(status) != term) => break changed.is_ok(),
                Some(Err(error)) = task.join_next() => {
                    tracing::error!(service, %error, "a service failed; restart the node to run it again");
                    gauge.set(0.0);
                }
            }
        };
        set_term(None);
        drop(running);
        if let Some(Err(error)) = task.join_next().await {
            tracing::error!(service, %error, "a service failed while it was stopping");
        }
        gauge.set(0.0);
        if !continues {
            return;
        }
        let term = leading_term(&status.borrow());
        run = set_term(term);
    }
}

fn leading_term(status: &ShardStatus) -> Option<Term> {
    status.leadership.map(|leadership| leadership.term)
}
