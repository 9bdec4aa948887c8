//! Carries the statement `VERIFY SINK`, which compares a target with its input, to the member that runs the sink.
//!
//! A client can be connected to any member. But only the holder of the sink's lease is connected to the target, so the
//! request and its result cross the member port.
//!
//! A *sink* keeps another system, its *target*, up to date with a table or a view. Its *lease* is the right to run it,
//! which one member has at a time. The *member port* is where the members call each other. With `repair`, the sink also
//! corrects the differences.

use std::sync::Weak;

use async_trait::async_trait;
use daybook_connector_statements::sink::Verification;
use daybook_text::{SqlError, sqlstate};
use daybook_types::NodeId;

use crate::local::Local;
use crate::peer::PeerError;
use crate::peer::wire::{SinkVerified, VerifySink};
use crate::requests::ToMember;

/// The sinks that run on this member.
#[async_trait]
pub trait SinkVerifier: Send + Sync {
    async fn verify(&self, name: String, repair: bool) -> Result<Verification, SqlError>;
}

/// The sinks that run on other members. Weak, because the member holds its own sinks.
#[derive(Debug)]
pub struct RemoteSinks(pub Weak<Local>);

impl RemoteSinks {
    pub async fn verify(&self, holder: NodeId, name: String, repair: bool) -> Result<Verification, SqlError> {
        let local = self.0.upgrade().ok_or_else(|| unavailable("this member is stopping"))?;
        let address = local.address_of_node(holder).ok_or_else(|| unavailable("its member was removed"))?;
        let call = ToMember::verify_sink(VerifySink { name, repair });

        let opened = local.main.network.credentials().open(&address, local.main.shard.id(), call).await;
        let mut stream = opened.map_err(unavailable)?;
        drop(local);

        let answer = stream.receive().await.map_err(unavailable)?;
        serde_json::from_str(&answer.json).map_err(unavailable)?
    }
}

impl Local {
    pub(crate) async fn verify_sink(&self, request: VerifySink) -> Result<SinkVerified, PeerError> {
        let result = match self.sinks.get() {
            Some(sinks) => sinks.verify(request.name, request.repair).await,
            None => Err(unavailable("its member is starting")),
        };
        Ok(SinkVerified { json: serde_json::to_string(&result).map_err(|_| PeerError::Protocol)? })
    }
}

fn unavailable(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("the sink cannot be verified now: {cause}"))
        .with_hint("try again")
}
