//! The thread of the node that starts the SQL process, and restarts it when it ends. It also kills a child that hangs
//! or uses too much memory.
//!
//! The same cause must not end each new process again. So a view that has ended the process twice is suspended. An end
//! user whose statement has ended it once is suspended for an hour.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. An *end user* is a customer of an
//! application who signs in with a JWT. The two processes share a few *counters* in memory, through which a child that
//! is about to end names the view or the user that is the cause.

use std::collections::BTreeSet;
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use daybook_net::ipc::{Link, SharedCounters};
use daybook_remote::ShardServer;
use tokio::sync::watch;

use super::child_requests::ToChild;
use super::memory_limit;
use super::messages::Start;
use super::node_services::{NodeServices, ToNode};

/// How often the memory of a working child is read. The child also limits its memory itself.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval after a check that has found no heartbeat. An idle child has one in a second.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval for a child that is ending.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Limits the work and the log lines of a process that fails at every start.
const START_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// A child that needs longer is killed. Its views then continue from their previous checkpoints.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The intervals of the checks are added up instead of the time, so that a pause of both processes does not count.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A browser repeats a failed subscription, and so does an attacker. Either would end each new process at once.
const USER_SUSPENSION: Duration = Duration::from_secs(60 * 60);

/// The counter with the id of the view that has ended the process, or 0.
const FAILED_VIEW: usize = 0;
/// The counter that increases for as long as the child runs its tasks.
const HEARTBEAT: usize = 1;
/// The number of fsyncs that the node is waiting for. Reads of the column cache yield to them.
pub(super) const RUNNING_SYNCS: usize = 2;
/// The counter with the hash of the user whose statement has ended the process, or 0.
const FAILED_USER: usize = 3;

pub(super) struct Supervisor {
    pub program: PathBuf,
    pub start: Start,
    pub listener: TcpListener,
    pub shard: Arc<ShardServer>,
    /// [`FAILED_VIEW`], [`FAILED_USER`] and [`HEARTBEAT`], which the child writes, and [`RUNNING_SYNCS`].
    pub counters: SharedCounters,
    pub services: Arc<NodeServices>,
    pub current: watch::Sender<Option<Arc<Link>>>,
    pub stopped: watch::Receiver<bool>,
}

impl Supervisor {
    /// Blocks until the node stops. The kernel kills the child if this thread ends first.
    pub fn run(mut self) {
        let restarts = metrics::counter!("daybook_sql_process_restarts_total");
        let mut stopped = self.stopped.clone();
        let this_thread = thread::current();
        self.services.runtime.spawn(async move {
            drop(stopped.wait_for(|stopped| *stopped).await);
            this_thread.unpark();
        });

        let mut failed_views = BTreeSet::new();
        while !self.is_stopping() {
            let began = Instant::now();
            let cause = match self.run_child() {
                Ok(status) if status.success() && self.is_stopping() => return,
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            };
            if self.is_stopping() {
                return tracing::warn!(
                    cause,
                    "the SQL process did not stop normally; views keep their last checkpoints"
                );
            }

            tracing::error!(cause, "the SQL process ended and its connections were closed; restarting it");
            restarts.increment(1);
            let view = self.counters.values[FAILED_VIEW].swap(0, Ordering::AcqRel);
            if view != 0 && !failed_views.insert(view) {
                self.start.suspended_views.insert(view, cause);
            }
            self.suspend_failed_user();
            thread::sleep(START_INTERVAL_MIN.saturating_sub(began.elapsed()));
        }
    }

    fn suspend_failed_user(&mut self) {
        let now = SystemTime::now();
        self.start.suspended_users.retain(|_, until| *until > now);

        let user = self.counters.values[FAILED_USER].swap(0, Ordering::AcqRel);
        if user != 0 {
            self.start.suspended_users.insert(user, now + USER_SUSPENSION);
        }
    }

    fn run_child(&self) -> io::Result<ExitStatus> {
        let (shard_link, child_shard_link) = Link::pair()?;
        let shard = Arc::clone(&self.shard);
        let shard_thread =
            thread::Builder::new().name("sql-shard".to_owned()).spawn(move || shard.serve(shard_link))?;

        let status = self.spawn(child_shard_link).and_then(|(mut child, link)| {
            let status = self.supervise(&mut child, link);
            // These have no effect if it has already ended.
            let _ = (child.kill(), child.wait());
            status
        });

        self.current.send_replace(None);
        self.services.view_reports.lock().clear();
        // This thread proposes the commands of the child, and must end before the next child starts. A late proposal
        // could otherwise write the changes of a view to its topic a second time.
        let _ = shard_thread.join();
        status
    }

    fn spawn(&self, shard_link: OwnedFd) -> io::Result<(Child, Arc<Link>)> {
        let (link, child_link) = Link::pair()?;
        link.send_descriptor(shard_link)?;
        link.send_descriptor(&self.counters.descriptor)?;
        link.send_descriptor(&self.listener)?;

        let mut command = Command::new(&self.program);
        command.arg0("daybook-sql").arg("sql-process").stdin(child_link).stdout(Stdio::null());
        Ok((command.spawn()?, Arc::new(link)))
    }

    /// Returns when the child has ended, or with an error if it must be killed.
    fn supervise(&self, child: &mut Child, link: Arc<Link>) -> io::Result<ExitStatus> {
        link.send_value(&self.start)?;
        let services = Arc::clone(&self.services);
        let served = Arc::clone(&link);
        let answer = move |request, channel| ToNode::answer(request, &services, channel);
        let is_closed = Arc::new(AtomicBool::new(false));
        let closed = {
            let is_closed = Arc::clone(&is_closed);
            let this_thread = thread::current();
            move || {
                is_closed.store(true, Ordering::Relaxed);
                this_thread.unpark();
            }
        };
        daybook_world::spawn_detached("sql-node", move || served.serve("sql-node", answer, closed))?;
        self.current.send_replace(Some(Arc::clone(&link)));

        let mut stopping_since = None;
        let mut silence = Duration::ZERO;
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            if memory_limit::is_exceeded(child.id(), self.start.memory_bytes_max) {
                return Err(io::Error::other("its resident memory exceeded sql.process_memory_bytes_max"));
            }

            let is_silent = self.counters.values[HEARTBEAT].swap(0, Ordering::Relaxed) == 0;
            let interval = match (is_closed.load(Ordering::Relaxed), is_silent) {
                (true, _) => END_CHECK_INTERVAL,
                (false, true) => IDLE_CHECK_INTERVAL,
                (false, false) => CHECK_INTERVAL,
            };
            silence = if is_silent { silence + interval } else { Duration::ZERO };
            if silence > SILENCE_MAX {
                return Err(io::Error::other("it did not respond for 30 seconds"));
            }

            match stopping_since {
                None if self.is_stopping() => {
                    link.open(ToChild::stop())?;
                    stopping_since = Some(Instant::now());
                }
                Some(since) if since.elapsed() > STOP_TIMEOUT => return Err(io::ErrorKind::TimedOut.into()),
                _ => thread::park_timeout(interval),
            }
        }
    }

    fn is_stopping(&self) -> bool {
        *self.stopped.borrow() || self.stopped.has_changed().is_err()
    }
}
