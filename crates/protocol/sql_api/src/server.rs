//! Accepts connections and ends them.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use daybook_session::{Sql, SqlError};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tracing::{debug, error, info, warn};

use crate::cancel::Cancels;
use crate::connection::{self, Shared};
use crate::meter::Meter;
use crate::options::Options;
use crate::termination::End;

/// After accept failed: most likely this process has no file descriptor left, and needs a moment to get some back.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The SQL door of a node, bound and not yet accepting.
pub struct Server {
    listener: TcpListener,
    local_addr: SocketAddr,
    shared: Shared,
    stop: watch::Sender<bool>,
}

impl Server {
    /// Binds to `addr`; port 0 takes a free one.
    pub async fn bind(addr: SocketAddr, options: Options, sql: Sql) -> io::Result<Self> {
        let listener = TcpListener::bind(addr).await?;
        let local_addr = listener.local_addr()?;
        let (stop, stopping) = watch::channel(false);
        let shared =
            Shared { sql, options: Arc::new(options), cancels: Cancels::default(), meter: Meter::new(), stopping };
        Ok(Self { listener, local_addr, shared, stop })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Serves until `shutdown` resolves; then every client is told, and what it runs ends.
    pub async fn run(self, shutdown: impl Future<Output = ()>) {
        let mut shutdown = std::pin::pin!(shutdown);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = &mut shutdown => break,
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, peer)) => self.admit(&mut connections, stream, peer),
                    Err(fault) => {
                        warn!(%fault, "can't accept a connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(ended) = connections.join_next() => self.ended(ended),
            }
        }
        drop(self.listener);
        self.stop.send_replace(true);
        let rest = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(self.shared.options.shutdown_grace, rest).await.is_err() {
            info!(connections = connections.len(), "closing connections that did not end in time");
            connections.shutdown().await;
        }
    }

    fn admit(&self, connections: &mut JoinSet<(SocketAddr, End)>, stream: TcpStream, peer: SocketAddr) {
        let shared = self.shared.clone();
        let connections_max = shared.options.connections_max;
        // Refusals are connections too while they are told; more of them than that are closed without a word.
        if connections.len() >= 2 * connections_max {
            shared.meter.connections_refused.increment(1);
            return;
        }
        let is_full = connections.len() >= connections_max;
        // Answers are written whole, so waiting for more bytes to fill a packet only delays them.
        if let Err(fault) = stream.set_nodelay(true) {
            debug!(%peer, %fault, "cannot set TCP_NODELAY");
        }
        connections.spawn(async move {
            let (reading, writing) = stream.into_split();
            if is_full {
                shared.meter.connections_refused.increment(1);
                connection::refuse(writing, SqlError::new("53300", "sorry, too many clients already")).await;
                return (peer, End::Terminated);
            }
            shared.meter.connections.increment(1.0);
            let gauge = shared.meter.connections.clone();
            let end = connection::serve(shared, reading, writing).await;
            gauge.decrement(1.0);
            (peer, end)
        });
    }

    fn ended(&self, ended: Result<(SocketAddr, End), JoinError>) {
        match ended {
            Ok((peer, end @ End::Panicked)) => error!(%peer, cause = %end, "closed a connection"),
            Ok((peer, end)) => debug!(%peer, cause = %end, "closed a connection"),
            Err(fault) => error!(%fault, "a connection ended in a panic"),
        }
    }
}
