//! Connects the SQL processes of two members. A view can be on some members only, and a member that lacks it forwards
//! the query to one that has it. SQL runs in a child process without access to the member port, so the connection
//! passes through both nodes.
//!
//! The nodes authenticate each other, and then only copy bytes.

use std::io;
use std::sync::Weak;

use async_trait::async_trait;
use daybook_types::NodeId;
use tokio::net::UnixStream;

use crate::local::Local;
use crate::peer::wire::Empty;
use crate::peer::{MemberStream, PeerError};
use crate::requests::ToMember;

/// The SQL process of this member.
#[async_trait]
pub trait QueryServer: Send + Sync {
    /// Opens a socket on which the process answers forwarded queries.
    async fn connect(&self) -> io::Result<UnixStream>;
}

/// The SQL processes of the other members. Weak, because the member holds its own SQL process.
#[derive(Debug)]
pub struct OtherQueryServers(pub Weak<Local>);

impl OtherQueryServers {
    /// Copies bytes between `socket` and the SQL process of `node`, until one of them closes its end.
    pub async fn relay(&self, node: NodeId, socket: UnixStream) -> Result<(), PeerError> {
        let local = self.0.upgrade().ok_or_else(PeerError::closed)?;
        let address = local.address_of_node(node).ok_or_else(PeerError::closed)?;
        let call = ToMember::queries(Empty {});
        let stream = local.main.network.credentials().open(&address, local.main.shard.id(), call).await?;
        drop(local);

        stream.relay(socket).await
    }
}

impl Local {
    pub(crate) async fn answer_queries(&self, stream: MemberStream<(), ()>) -> Result<(), PeerError> {
        let server = self.queries.get().ok_or_else(PeerError::closed)?;
        stream.relay(server.connect().await.map_err(|_| PeerError::closed())?).await
    }
}
