//! Runs the work behind a gRPC call whose response is a stream of messages, such as a read or a subscription.
//!
//! The work sends its messages into a small buffer, and waits while that is full. So a slow client does not use more
//! memory. The work ends when the client disconnects or the server shuts down.

use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::{mpsc, watch};
use tonic::Status;

use super::error_code;
use super::options::ANSWERS_WAITING_MAX;

/// The sender of a response stream. Sending waits while the buffer is full.
pub(super) struct Answers<T> {
    sender: mpsc::Sender<Result<T, Status>>,
}

/// The client has disconnected; the producer of responses should stop.
pub(super) struct ClientDisconnected;

impl<T> Clone for Answers<T> {
    fn clone(&self) -> Self {
        Self { sender: self.sender.clone() }
    }
}

impl<T> Answers<T> {
    pub(super) async fn send(&self, answer: T) -> Result<(), ClientDisconnected> {
        self.sender.send(Ok(answer)).await.map_err(|_| ClientDisconnected)
    }
}

/// Why no more answers come.
pub(super) enum End {
    ClientDisconnected,
    Failed(Status),
}

impl From<ClientDisconnected> for End {
    fn from(_: ClientDisconnected) -> Self {
        Self::ClientDisconnected
    }
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

/// Runs `work`, which produces the responses, until it ends, the client disconnects or the server shuts down.
pub(super) fn answer<T, F, W>(shutdown: Option<watch::Receiver<bool>>, work: F) -> BoxStream<'static, Result<T, Status>>
where
    T: Send + 'static,
    F: FnOnce(Answers<T>) -> W,
    W: Future<Output = Result<(), End>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(ANSWERS_WAITING_MAX);
    let work = work(Answers { sender: sender.clone() });
    tokio::spawn(async move {
        let end = tokio::select! {
            end = work => end,
            () = sender.closed() => Err(End::ClientDisconnected),
            () = begun(shutdown) => Err(End::Failed(error_code::shutting_down())),
        };
        if let Err(End::Failed(status)) = end {
            // A disconnected client is not an error.
            let _ = sender.send(Err(status)).await;
        }
    });
    stream::unfold(receiver, |mut receiver| async move {
        let answer = receiver.recv().await?;
        Some((answer, receiver))
    })
    .boxed()
}

/// Waits for the shutdown. Never returns if there is no shutdown signal.
pub(super) async fn begun(shutdown: Option<watch::Receiver<bool>>) {
    match shutdown {
        // A dropped sender also means shutdown.
        Some(mut shutdown) => drop(shutdown.wait_for(|begun| *begun).await),
        None => std::future::pending().await,
    }
}
