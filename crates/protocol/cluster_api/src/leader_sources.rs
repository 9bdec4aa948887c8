//! Carries the SQL statements that need a running source, such as `WAIT FOR SOURCE`, to the leader.
//!
//! A client can be connected to any member, but sources run only on the leader. A follower sends the request over the
//! member port, as JSON, and the leader calls its own source.
//!
//! A *source* copies changes from another system into topics. `Local` (`local.rs`) is this member: `main` is shard 0,
//! whose leader is meant here, and `sources` is set once they have started. The *member port* is where members call
//! each other.

use std::sync::Weak;
use std::time::Duration;

use daybook_connector_statements::source::{CaughtUp, Polled, SourceControl, Verified, VerifyRequest};
use daybook_text::{SqlError, sqlstate};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::local::Local;
use crate::peer::PeerError;
use crate::peer::wire::SourceAnswer;
use crate::requests::ToMember;

/// A call of a method of `SourceControl`.
#[derive(Debug, Serialize, Deserialize)]
enum SourceRequest {
    CatchUp { name: String, age: Duration },
    Verify(VerifyRequest),
}

/// The sources that run on the leader. Weak, because the member holds its own sources.
#[derive(Debug)]
pub struct LeaderSources(pub Weak<Local>);

impl LeaderSources {
    /// `SourceControl::catch_up` on the leader, which can be this member.
    pub async fn catch_up(&self, name: String, age: Duration) -> Result<Polled<CaughtUp>, SqlError> {
        self.call(SourceRequest::CatchUp { name, age }).await
    }

    /// `SourceControl::verify` on the leader, which can be this member.
    pub async fn verify(&self, request: VerifyRequest) -> Result<Polled<Verified>, SqlError> {
        self.call(SourceRequest::Verify(request)).await
    }

    async fn call<T: DeserializeOwned>(&self, request: SourceRequest) -> Result<T, SqlError> {
        let local = self.0.upgrade().ok_or_else(|| unavailable("this member is stopping"))?;
        let request = serde_json::to_string(&request).map_err(unavailable)?;

        // Both branches drop `local` before they wait for the answer, so that a long wait does not keep a stopping
        // member alive.
        let answer = if local.store.shard().follows() {
            let address = local.main.leader_address().ok_or_else(|| unavailable("the cluster has no leader"))?;
            let call = ToMember::source(request);
            let opened = local.main.network.credentials().open(&address, local.main.shard.id(), call).await;
            drop(local);
            opened.map_err(unavailable)?.receive().await
        } else {
            let sources = local.sources.get().and_then(Weak::upgrade);
            drop(local);
            answer(sources.as_deref(), &request).await
        };
        serde_json::from_str(&answer.map_err(unavailable)?.json).map_err(unavailable)?
    }
}

impl Local {
    pub(crate) async fn answer_source(&self, request: String) -> Result<SourceAnswer, PeerError> {
        answer(self.sources.get().and_then(Weak::upgrade).as_deref(), &request).await
    }
}

async fn answer(sources: Option<&dyn SourceControl>, request: &str) -> Result<SourceAnswer, PeerError> {
    let Some(sources) = sources else { return encoded(&Err::<(), _>(unavailable("it is starting or stopping"))) };
    match serde_json::from_str(request).map_err(|_| PeerError::Protocol)? {
        SourceRequest::CatchUp { name, age } => encoded(&sources.catch_up(&name, age).await),
        SourceRequest::Verify(request) => encoded(&sources.verify(&request).await),
    }
}

fn encoded<T: Serialize>(result: &Result<T, SqlError>) -> Result<SourceAnswer, PeerError> {
    Ok(SourceAnswer { json: serde_json::to_string(result).map_err(|_| PeerError::Protocol)? })
}

fn unavailable(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("the leader, which runs the source, has not answered: {cause}"))
        .with_hint("try again")
}
