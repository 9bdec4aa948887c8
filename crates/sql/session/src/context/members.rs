//! The connections through which this member sends queries to other members of the cluster.
//!
//! A table or a view can be stored on only some members. A query that needs it is then *forwarded* to one of them
//! (`execute/forward.rs`). [`Members`] keeps one connection to each such member, and remembers recent failures and
//! where each relation was found.

pub(crate) mod connection;
pub(crate) mod message;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use daybook_handle::DefinitionId;
use daybook_types::{Lsn, NodeId};
use daybook_view::Location;
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use crate::context::members::connection::Connection;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Reaches the SQL processes of the other members. Each member (a node of the cluster) runs SQL in a child process.
#[async_trait]
pub trait ConnectMember: Send + Sync {
    /// Returns a socket that leads to [`crate::Sql::answer_forwarded`] on `node`, and is closed if that member is unreachable.
    async fn connect(&self, node: NodeId) -> io::Result<UnixStream>;
}

/// The members to which this one has forwarded statements.
#[derive(Default)]
pub(crate) struct Members {
    pub connector: OnceLock<Arc<dyn ConnectMember>>,
    /// Reaches this member itself.
    pub own_connector: OnceLock<Arc<dyn ConnectMember>>,
    pub known: Mutex<BTreeMap<NodeId, Arc<Member>>>,
    /// Counts the choices of a member. `last_turn` has the count of its last one, so that equal members take turns.
    pub turns: AtomicUsize,
    pub locations: Mutex<BTreeMap<DefinitionId, KnownLocation>>,
}

#[derive(Default)]
pub(crate) struct Member {
    connection: Mutex<Option<Arc<Connection>>>,
    connecting: tokio::sync::Mutex<()>,
    pub failed_at: Mutex<Option<Instant>>,
    pub last_turn: AtomicUsize,
}

pub(crate) struct KnownLocation {
    pub location: Location,
    /// The version of the definition.
    pub altered: Lsn,
    pub found_at: Instant,
}

impl Member {
    pub fn open_connection(&self) -> Option<Arc<Connection>> {
        self.connection.lock().clone().filter(|connection| connection.call_count().is_some())
    }

    /// Returns the open connection, or opens one. `None` if the member cannot be reached.
    pub async fn connect(&self, connector: Option<&Arc<dyn ConnectMember>>, node: NodeId) -> Option<Arc<Connection>> {
        if let Some(open) = self.open_connection() {
            return Some(open);
        }

        let connect = async {
            let _turn = self.connecting.lock().await;
            if self.open_connection().is_none() {
                let socket = connector?.connect(node).await;
                let connection = Connection::open(node, socket.ok()?).await.ok()?;
                *self.connection.lock() = Some(connection);
            }
            self.open_connection()
        };
        timeout(CONNECT_TIMEOUT, connect).await.ok().flatten()
    }
}
