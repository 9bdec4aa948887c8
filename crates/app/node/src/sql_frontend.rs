//! Runs views, the query engine and the SQL listener on separate threads, so that they do not delay other protocols.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use daybook_auth::Access;
use daybook_capture::Sources;
use daybook_member::{LocalMember, Port};
use daybook_session::{STACK_BYTES, Sql, SqlOptions, SqlParts};
use daybook_settings::Settings;
use daybook_shard::Storage;
use daybook_sql_api::{Options, Server, subscribe};
use daybook_view::{ViewOptions, Views};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Where the state of views is kept, in the directory of their shard.
pub(crate) const VIEWS_DIR: &str = "views";
/// More threads than cores: a long computation occupies one or two threads, and other queries must still be served.
const THREADS: usize = 16;
/// Maximum delay for clients when all threads are computing or sleeping.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);
/// How long clients have to receive their responses after shutdown begins.
const GRACE: Duration = Duration::from_secs(5);

/// The running listener.
pub struct SqlFrontend {
    address: SocketAddr,
    sql: Sql,
    views: Views,
    server: JoinHandle<()>,
    _threads: Threads,
}

/// A runtime that can be dropped inside another runtime, because it does not wait for its remaining tasks.
struct Threads {
    runtime: Option<Runtime>,
    _is_open: Arc<()>,
}

impl Threads {
    fn start() -> std::io::Result<(Self, Handle)> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .enable_all()
            .thread_name("sql")
            .thread_stack_size(STACK_BYTES)
            .build()?;
        let handle = runtime.handle().clone();
        let is_open = Arc::new(());
        keep_awake(handle.clone(), Arc::downgrade(&is_open))?;
        Ok((Self { runtime: Some(runtime), _is_open: is_open }, handle))
    }
}

/// Only one runtime thread polls the network at a time. If it starts a long computation, the others stay asleep. Waking
/// one periodically makes it take over the polling.
fn keep_awake(runtime: Handle, is_open: Weak<()>) -> std::io::Result<()> {
    let wake = move || {
        while is_open.strong_count() > 0 {
            std::thread::sleep(WAKE_INTERVAL);
            runtime.spawn(async {});
        }
    };
    daybook_world::spawn_detached("sql-awake", wake)
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            daybook_world::drop_in_background(runtime);
        }
    }
}

impl SqlFrontend {
    /// On return, the listener accepts connections. It stops when `stopped` is signalled.
    pub async fn open(
        settings: &Settings,
        member: &LocalMember,
        access: Access,
        sources: Sources,
        stopped: &watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let shard = member.engine().shards().of_metadata().clone();
        let (threads, runtime) = Threads::start()?;
        let directory = settings.data.join(Storage::shard_dir(shard.id())).join(VIEWS_DIR);
        let views = runtime
            .spawn(Views::start(shard.clone(), directory, view_options(settings, member)))
            .await?
            .context("can't start the materialized views")?;
        member.share_views(views.clone());
        let options =
            SqlOptions { memory_bytes_max: settings.sql.memory_bytes_max.0 as usize, ..SqlOptions::default() };
        let sql = Sql::new(SqlParts { shard, access, views: views.clone(), sources: Some(Arc::new(sources)), options });
        let bind = |address| {
            let options = Options { transport: member.transport(), ..listener_options(settings) };
            let binding = runtime.spawn(Server::bind(address, options, sql.clone()));
            async { binding.await? }
        };
        let server = member.bind(Port::Sql, bind).await?;
        let address = server.local_addr();
        let mut stopped = stopped.clone();
        let server = runtime.spawn(server.run(async move {
            // An error means that the node was dropped, which also stops its listeners.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        }));
        Ok(Self { address, sql, views, server, _threads: threads })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn views(&self) -> Views {
        self.views.clone()
    }

    /// The SQL routes of the HTTP port.
    pub fn routes(&self, settings: &Settings, stopping: &watch::Receiver<bool>) -> Router {
        subscribe::routes(self.sql.clone(), listener_options(settings), stopping.clone())
    }

    /// Waits until every client is notified, then saves the state of the views. Call after signalling shutdown.
    pub async fn close(mut self) {
        match timeout(GRACE, &mut self.server).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "the SQL listener task failed"),
            Err(_) => tracing::warn!("shutting down with queries still running"),
        }
        self.views.clone().close().await;
    }
}

fn view_options(settings: &Settings, member: &LocalMember) -> ViewOptions {
    let sql = &settings.sql;
    ViewOptions {
        memory_bytes_max: sql.view_memory_bytes_max.0 as usize,
        checkpoint_interval: Duration::from_millis(sql.view_checkpoint_interval_ms),
        block_cache: member.engine().block_cache(),
        other_members: Some(member.view_fetcher()),
        ..ViewOptions::default()
    }
}

fn listener_options(settings: &Settings) -> Options {
    let sql = &settings.sql;
    Options {
        connections_max: sql.connections_max as usize,
        message_bytes_max: sql.message_bytes_max.0 as usize,
        idle_timeout: Duration::from_millis(sql.idle_timeout_ms),
        subscribers_max: sql.subscribers_max as usize,
        ..Options::default()
    }
}
