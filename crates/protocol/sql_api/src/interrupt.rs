//! Interrupts a waiting statement when the client cancels, disconnects or stops reading, the session is terminated,
//! or the node stops.
//!
//! A PostgreSQL connection waits for the engine and for its client through its [`Guard`], which watches for these
//! events during the wait.

use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::task::Poll;
use std::time::Duration;

use daybook_session::{Interruption, Notices, interrupted};
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::error_response;
use crate::frame::Input;
use crate::output::Output;
use crate::termination::{End, Failure};

/// The signals that can interrupt a wait.
#[derive(Debug)]
pub struct Guard<R> {
    pub input: Input<R>,
    /// The value is whether the session was terminated.
    cancelled: watch::Receiver<bool>,
    stopping: watch::Receiver<bool>,
    idle_timeout: Duration,
    notices: Notices,
}

impl<R: AsyncRead + Unpin> Guard<R> {
    pub fn new(
        input: Input<R>,
        cancelled: watch::Receiver<bool>,
        stopping: watch::Receiver<bool>,
        idle_timeout: Duration,
        notices: Notices,
    ) -> Self {
        Self { input, cancelled, stopping, idle_timeout, notices }
    }

    /// Starts a statement and discards earlier cancel requests.
    pub fn begin(&mut self) {
        self.cancelled.mark_unchanged();
    }

    pub fn check_terminated(&self) -> Result<(), End> {
        if *self.cancelled.borrow() { Err(End::BackendTerminated) } else { Ok(()) }
    }

    /// Waits for the engine, without a timeout.
    pub async fn run<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        self.check_terminated()?;

        let Self { input, cancelled, stopping, .. } = self;
        let mut work = std::pin::pin!(AssertUnwindSafe(work).catch_unwind());
        // Most work is done without waiting. Registering for the signals would take longer than that.
        let is_interrupted = cancelled.has_changed().unwrap_or(false) || *stopping.borrow();
        if !is_interrupted && let Poll::Ready(done) = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await
        {
            return done.map_err(|_| End::Panicked.into());
        }
        tokio::select! {
            biased;
            Ok(()) = cancelled.changed() => Err(interrupted(Interruption::Cancelled).into()),
            _ = stopping.wait_for(|stopping| *stopping) => Err(End::Stopping.into()),
            done = work => done.map_err(|_| End::Panicked.into()),
            end = input.gone() => Err(end.into()),
        }
    }

    /// Waits for the engine, and sends its notices as they occur.
    pub async fn run_with_notices<T, W: AsyncWrite + Unpin>(
        &mut self,
        output: &mut Output<W>,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut work = std::pin::pin!(work);
        let notices = self.notices.clone();
        loop {
            let notice = tokio::select! {
                biased;
                done = self.run(&mut work) => {
                    self.push_notices(output)?;
                    return done;
                }
                notice = notices.wait() => notice,
            };
            output.push(&error_response::notice(&notice))?;
            self.send(output.flush()).await?;
        }
    }

    /// Adds the queued notices to the output.
    pub fn push_notices<W: AsyncWrite + Unpin>(&self, output: &mut Output<W>) -> Result<(), Failure> {
        std::iter::from_fn(|| self.notices.pop()).try_for_each(|notice| output.push(&error_response::notice(&notice)))
    }

    /// Waits for the client to read the output.
    pub async fn send(&mut self, flush: impl Future<Output = Result<(), End>>) -> Result<(), Failure> {
        let idle_timeout = self.idle_timeout;
        match self.run(tokio::time::timeout(idle_timeout, flush)).await? {
            Ok(sent) => Ok(sent?),
            Err(_) => Err(End::Idle.into()),
        }
    }

    /// Waits for client input between statements.
    pub async fn receive(&mut self) -> Result<(), End> {
        let Self { input, cancelled, stopping, idle_timeout, .. } = self;
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => Err(End::Stopping),
            _ = cancelled.wait_for(|is_terminated| *is_terminated) => Err(End::BackendTerminated),
            filled = tokio::time::timeout(*idle_timeout, input.fill()) => filled.unwrap_or(Err(End::Idle)),
        }
    }
}
