//! Calls the handlers without a connection, so that the HTTP API has the same checks and audit records as this protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use daybook_auth::Identity;
use daybook_listen::poll_sized;
use futures::future::BoxFuture;
use thiserror::Error;

use crate::answer::{Answer, AnswerPiece};
use crate::broker::{Caller, SharedBroker};
use crate::frame::Head;
use crate::handlers::{self, produce};
use crate::supported_apis::find_api;
use crate::wire::{self, ApiKey, Request, text};

/// Calls the Kafka handlers from within the process, without a connection. Its requests are not throttled. It cannot
/// fetch.
#[derive(Clone)]
pub struct LocalClient(pub(crate) SharedBroker);

/// The protocol cannot represent the request or its response.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct LocalCallError(String);

impl LocalClient {
    /// Handles `request` with the rights of `client`, and returns the response. Errors of the handler are codes in the
    /// response.
    pub async fn call<R: Request>(
        &self,
        client: Identity,
        version: i16,
        request: R,
    ) -> Result<R::Response, LocalCallError> {
        let row = find_api(R::KEY).filter(|row| row.answers(version)).ok_or_else(|| failed("unsupported API"))?;
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(failed)?;

        let head = Head { row, version, correlation_id: 0, client_id: None };
        let answer = poll_sized(body.len(), self.boxed_answer(client, head, body.freeze())).await?;
        let [AnswerPiece::Memory(response)] = &answer.pieces[..] else { return Err(failed("unsupported API")) };
        wire::decode_own_response(version, response.clone()).map_err(failed)
    }

    /// The body of an `async fn` is compiled in each crate that awaits it. The box keeps all handlers in this crate.
    #[inline(never)]
    fn boxed_answer(
        &self,
        identity: Identity,
        head: Head,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Answer, LocalCallError>> {
        Box::pin(self.answer(identity, head, body))
    }

    async fn answer(&self, identity: Identity, head: Head, body: Bytes) -> Result<Answer, LocalCallError> {
        let broker = &self.0;
        let peer = SocketAddr::new(identity.origin().address, 0);
        let caller = Caller {
            identity,
            peer,
            arrival: Arc::default(),
            client_id: text("http"),
            version: head.version,
            connection: u64::MAX,
            software: Arc::default(),
            // KafkaJS is recognized by its version of ApiVersions, and is told that one member leads all partitions.
            // This value keeps local callers from being taken for it.
            api_versions_version: Arc::new(0.into()),
            delayed: Arc::default(),
        };
        // Produce has no ordinary handler, because a connection pipelines its steps: validating, proposing to the log,
        // and answering. They run one after the other here.
        if head.row.api != ApiKey::Produce {
            return handlers::answer(broker, &caller, &head, body).await.map_err(failed);
        }

        let request = handlers::decode(&head, body).map_err(failed)?;
        let mut waiting = produce::begin_inline(broker, &caller, request).await;
        waiting.propose(broker).await;
        let answer = produce::answer(
            broker,
            &caller.arrival,
            &head,
            waiting.outcome().await,
            &mut produce::Pipeline::default(),
            0,
        );
        Ok(answer.map_err(failed)?.unwrap_or_default())
    }
}

fn failed(cause: impl ToString) -> LocalCallError {
    LocalCallError(cause.to_string())
}
