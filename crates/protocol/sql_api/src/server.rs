//! The PostgreSQL protocol listener: serves each connection, or refuses it when there are too many.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use daybook_listen::{Connection, Limits, Listener, Protocol, Task};
use daybook_session::Sql;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::{debug, error};

use crate::cancel::Cancels;
use crate::connection::{self, SqlListenerContext};
use crate::encryption;
use crate::meter::{CountedConnection, Meter};
use crate::options::Options;
use crate::termination::End;

/// Sockets in addition to the sessions, so that a full server still accepts cancel requests and learns who is connecting.
const STARTING_CONNECTIONS_MAX: usize = 32;

/// A node's SQL listener, bound but not yet accepting.
pub struct Server {
    listener: Listener,
    shared: SqlListenerContext,
    stop: watch::Sender<bool>,
}

impl Server {
    /// Binds to `addr`; port 0 takes a free one.
    pub async fn bind(addr: SocketAddr, options: Options, sql: Sql) -> io::Result<Self> {
        Self::on(TcpListener::bind(addr).await?.into_std()?, options, sql)
    }

    /// Uses a non-blocking socket that is already bound. Call it inside a runtime.
    pub fn on(socket: std::net::TcpListener, options: Options, sql: Sql) -> io::Result<Self> {
        let connections_max = options.connections_max + STARTING_CONNECTIONS_MAX;
        let limits = Limits { connections_max, shutdown_grace: options.shutdown_grace };
        let listener = Listener::on(TcpListener::from_std(socket)?, limits)?.with_transport(options.transport.clone());
        let (stop, stopping) = watch::channel(false);
        let shared = SqlListenerContext {
            sql,
            options: Arc::new(options),
            cancels: Cancels::default(),
            meter: Meter::new(),
            stopping,
        };
        Ok(Self { listener, shared, stop })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Serves until `shutdown` resolves, then notifies all clients and ends their statements.
    pub async fn run(self, shutdown: impl Future<Output = ()>) {
        let open = self.listener.accept_until(&self.shared, shutdown).await;
        self.stop.send_replace(true);
        open.drain().await;
    }
}

impl Protocol for SqlListenerContext {
    fn name(&self) -> &'static str {
        "sql"
    }

    fn serve(&self, connection: Connection) -> Task {
        let shared = self.clone();
        let peer = connection.peer;
        let socket = Some(connection.stream.as_raw_fd());
        Box::pin(async move {
            let Some(((stream, remote), read)) = encryption::negotiate(connection).await else { return };
            let (reading, writing) = tokio::io::split(stream);
            let _counted = CountedConnection::new(shared.meter.connections.clone());
            let end = connection::serve(shared, remote, socket, io::Cursor::new(read).chain(reading), writing).await;
            match end {
                End::Panicked => error!(%peer, cause = %end, "closed a connection"),
                _ => debug!(%peer, cause = %end, "closed a connection"),
            }
        })
    }

    fn refuse(&self, Connection { stream, peer, .. }: Connection) -> Option<Task> {
        self.meter.connections_refused.increment(1);
        debug!(%peer, "refused a connection: too many connections");
        Some(Box::pin(async move {
            let (_reading, writing) = stream.into_split();
            connection::refuse(writing).await;
        }))
    }
}
