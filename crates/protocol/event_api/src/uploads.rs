//! Limits the memory of the event requests that are being received. Memory for HTTP bodies and gRPC messages is
//! reserved from a shared budget as their bytes arrive, so a client cannot take any by only announcing a large request.
//!
//! The streams that a request writes are often named in its body, so the rights to them cannot be checked while it
//! arrives. A request above `READER_BYTES_MAX` is therefore refused unless its client may write to at least one topic
//! or *category* (a family of streams).

use std::sync::LazyLock;

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use bytes::{Bytes, BytesMut};
use daybook_auth::{Denied, Identity, Operation, Resource, ResourceType};
use daybook_event_store::Append;
use daybook_listen::{Upload, UploadBudget, UploadsFull, poll_sized};
use futures::{StreamExt, stream};
use tonic::Status;
use tonic::service::Routes;
use tower::util::MapRequestLayer;

/// The limit of a gRPC service that sets none.
pub(crate) const DEFAULT_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The largest request of a client that may not write.
const READER_BYTES_MAX: usize = 1024 * 1024;
/// A gRPC message starts with a flag and its length.
const PREFIX_BYTES: usize = 5;
/// Appending an empty event is about as much work as this many bytes of data.
const EVENT_BYTES: usize = 256;

/// Shared by all event protocols.
static BUDGET: LazyLock<UploadBudget> = LazyLock::new(|| UploadBudget::new(UploadBudget::USER_BYTES));

/// The memory of one request.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    caller: Option<Identity>,
    upload: Upload,
}

pub(crate) enum UploadRefusal {
    Denied(Denied),
    Full(UploadsFull),
}

impl RequestMemory {
    pub fn of(request: &Request) -> Self {
        Self::of_caller(request.extensions().get().cloned())
    }

    pub fn of_caller(caller: Option<Identity>) -> Self {
        Self { upload: BUDGET.begin(caller.as_ref().map_or("", Identity::name)), caller }
    }

    pub fn resize(&mut self, bytes: usize) -> Result<(), UploadRefusal> {
        if bytes > READER_BYTES_MAX
            && let Some(caller) = &self.caller
            && ![ResourceType::Category, ResourceType::Topic]
                .into_iter()
                .any(|kind| caller.allows_any(Operation::Write, kind))
        {
            return Err(UploadRefusal::Denied(caller.deny(Operation::Write, Resource::category("*"))));
        }

        self.upload.resize(bytes).map_err(UploadRefusal::Full)
    }
}

/// Calls `run`, which encodes the events of `append`, without delaying other connections.
pub(crate) async fn append_sized<F: Future>(append: Append, run: impl FnOnce(Append) -> F) -> F::Output {
    let events = append.streams.iter().flat_map(|stream| &stream.events).chain(&append.events);
    let bytes = events.map(|event| EVENT_BYTES * (1 + event.tags.len()) + event.data.len()).sum();
    poll_sized(bytes, run(append)).await
}

/// Passes only whole messages to the services, because tonic allocates the announced length of a message at once.
/// The services must refuse a message of more than `message_bytes_max`.
pub(crate) fn with_whole_messages(routes: Routes, message_bytes_max: usize) -> Routes {
    let layer = MapRequestLayer::new(move |request| whole_messages(request, message_bytes_max));
    routes.into_axum_router().route_layer(layer).into()
}

fn whole_messages(request: Request, message_bytes_max: usize) -> Request {
    let memory = RequestMemory::of(&request);
    // These calls collect all their messages for one append, so the memory stays reserved until the call ends.
    let keeps_messages = matches!(request.uri().path().rsplit('/').next(), Some("Append" | "AppendSession"));

    request.map(|body| {
        let messages = WholeMessages {
            body: body.into_data_stream(),
            message_bytes_max,
            memory,
            incomplete: BytesMut::new(),
            kept_bytes: keeps_messages.then_some(0),
        };
        let chunks = stream::try_unfold(messages, |mut messages| async move {
            messages.next().await.map(|whole| whole.map(|whole| (whole, messages)))
        });
        Body::from_stream(chunks)
    })
}

struct WholeMessages {
    body: BodyDataStream,
    message_bytes_max: usize,
    memory: RequestMemory,
    incomplete: BytesMut,
    /// The bytes that were passed on, if the method keeps all messages until the call ends.
    kept_bytes: Option<usize>,
}

impl WholeMessages {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(chunk) = self.body.next().await {
            let whole = self.add(chunk.map_err(|error| Status::from_error(error.into()))?);
            self.kept_bytes = self.kept_bytes.map(|bytes| bytes + whole.len());

            self.memory.resize(self.kept_bytes.unwrap_or(0) + self.incomplete.len()).map_err(
                |refusal| match refusal {
                    UploadRefusal::Denied(denied) => crate::kurrent::denied(&denied),
                    UploadRefusal::Full(full) => Status::resource_exhausted(full.to_string()),
                },
            )?;
            if !whole.is_empty() {
                return Ok(Some(whole));
            }
        }

        if self.incomplete.is_empty() { Ok(None) } else { Err(Status::internal("the request ends within a message")) }
    }

    /// Returns the messages that `chunk` completes.
    fn add(&mut self, chunk: Bytes) -> Bytes {
        let mut received = chunk;
        if !self.incomplete.is_empty() {
            self.incomplete.extend_from_slice(&received);
            if self.whole_bytes(&self.incomplete) == 0 {
                return Bytes::new();
            }
            received = std::mem::take(&mut self.incomplete).freeze();
        }

        let whole = received.split_to(self.whole_bytes(&received));
        self.incomplete.extend_from_slice(&received);
        whole
    }

    /// The length of the complete messages at the start of `received`.
    fn whole_bytes(&self, received: &[u8]) -> usize {
        let mut rest = received;
        while let Some(([_, length @ ..], after)) = rest.split_first_chunk::<PREFIX_BYTES>() {
            let length = u32::from_be_bytes(*length) as usize;
            // Pass an oversized message on at once. The service then refuses it by its prefix, so it is never buffered.
            if length > self.message_bytes_max {
                return received.len();
            }

            let Some(next) = after.get(length..) else { break };
            rest = next;
        }
        received.len() - rest.len()
    }
}

#[cfg(test)]
mod tests;
