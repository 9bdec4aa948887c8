//! Runs SQL sessions and materialized views in a child process, so that no query can end the process that takes writes
//! (`docs/decisions/0060-sql-runs-in-a-child-process.md`).
//!
//! The node owns the SQL port and lends it to each child. Clients that connect during a restart wait in its queue.

mod child;
mod http;
mod memory_limit;
mod messages;
mod node_services;
mod readers;
mod sinks;
mod supervisor;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use daybook_auth::Access;
use daybook_ipc::{Channel, Link, SharedCounters, receive_async, send_async};
use daybook_member::{LocalMember, Port, SinkVerifier};
use daybook_remote_shard::ShardServer;
use daybook_sampler::{Sampler, SqlReaders};
use daybook_session::SqlError;
use daybook_settings::Settings;
use daybook_shards::ViewReport;
use daybook_sink::Verification;
use daybook_source::SourceControl;
use daybook_view::{DumpPages, ErasurePlan, ErasureRequest, ViewStates};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

pub use self::child::run_sql_process;
use self::messages::{Start, ToChild, receive_pages};
use self::node_services::NodeServices;
use self::supervisor::Supervisor;

/// Where the state of views is kept, in the directory of their shard.
pub(crate) const VIEWS_DIR: &str = "views";
/// After this time, `/metrics` omits the series of the child.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request waits for a new child.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a dump waits for each of its pages.
const DUMP_TIMEOUT: Duration = Duration::from_secs(60);

/// The node's handle to whichever child is running. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct SqlProcess {
    pub address: SocketAddr,
    /// `None` between two children. The sender is dropped after the last one.
    link: watch::Receiver<Option<Arc<Link>>>,
    view_reports: Arc<Mutex<Vec<(String, ViewReport)>>>,
}

impl SqlProcess {
    /// Binds the SQL port and starts `program`, without waiting for it. The child stops when `stopped` is signalled.
    pub async fn start(
        program: &Path,
        settings: &Settings,
        member: &LocalMember,
        access: Access,
        sources: Arc<dyn SourceControl>,
        sampler: Arc<OnceLock<Sampler>>,
        stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let listener = member.bind(Port::Sql, tokio::net::TcpListener::bind).await?.into_std()?;
        let (current, link) = watch::channel(None);
        let process = Self { address: listener.local_addr()?, link, view_reports: Arc::default() };

        let services = NodeServices {
            runtime: tokio::runtime::Handle::current(),
            access,
            sources,
            sampler,
            other_members: member.view_fetcher(),
            leader: member.share_sinks(Arc::new(process.clone())),
            view_reports: Arc::clone(&process.view_reports),
        };
        let shard = member.engine().shards().of_metadata().clone();
        let supervisor = Supervisor {
            program: program.to_owned(),
            start: Start::new(settings, crate::access::options(settings)?),
            listener,
            shard: Arc::new(ShardServer::new(shard).context("can't share memory with the SQL process")?),
            counters: SharedCounters::create(2)?,
            services: Arc::new(services),
            current,
            stopped,
        };
        daybook_world::spawn_detached("sql-supervisor", || supervisor.run())?;

        member.share_views(Arc::new(process.clone()));
        Ok(process)
    }

    /// The child's series in the Prometheus text format, or `None` if it does not answer. Blocks.
    pub fn metrics(&self) -> Option<String> {
        self.report(&ToChild::Metrics)
    }

    /// Like [`Self::metrics`], for the positions of views and sinks.
    pub fn readers(&self) -> Option<SqlReaders> {
        self.report(&ToChild::Readers)
    }

    fn report<T: DeserializeOwned>(&self, request: &ToChild) -> Option<T> {
        let link = self.link.borrow().clone()?;
        link.open().and_then(|channel| channel.with_timeout(METRICS_TIMEOUT)?.call(request)).ok()
    }

    /// Creates the sink of a `CREATE SINK` statement, or gives the existing one its options.
    pub async fn declare_sink(self, statement: String) -> Result<(), SqlError> {
        let answer = async {
            let mut socket = self.open_channel().await?.into_async()?;
            send_async(&mut socket, &ToChild::DeclareSink(statement)).await?;
            receive_async(&mut socket).await
        };
        answer.await.unwrap_or_else(|error| Err(SqlError::internal(unavailable(&error))))
    }

    /// Waits until the child has notified its clients, stored its views and ended. Call after signalling shutdown.
    pub async fn close(mut self) {
        while self.link.changed().await.is_ok() {}
    }

    async fn open_channel(&self) -> io::Result<Channel> {
        let mut links = self.link.clone();
        let running = async { links.wait_for(Option::is_some).await.ok()?.clone() };
        let link = tokio::time::timeout(RESTART_TIMEOUT, running).await.ok().flatten();
        let link = link.ok_or_else(|| io::Error::other("it is not running"))?;
        spawn_blocking(move || link.open()).await?
    }
}

#[async_trait]
impl ViewStates for SqlProcess {
    fn reports(&self) -> Vec<(String, ViewReport)> {
        self.view_reports.lock().clone()
    }

    async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String> {
        let request = ToChild::Dump(only.map(str::to_owned));
        let begin = async {
            let mut channel = self.open_channel().await?.with_timeout(DUMP_TIMEOUT)?;
            spawn_blocking(move || io::Result::Ok((channel.call::<Result<(), String>>(&request)?, channel))).await?
        };

        let (begun, channel) = begin.await.map_err(|error| unavailable(&error))?;
        begun.map(|()| Box::new(receive_pages(channel)) as DumpPages)
    }

    async fn plan_erasure(&self, request: ErasureRequest) -> Result<ErasurePlan, String> {
        let answer = async {
            let mut socket = self.open_channel().await?.into_async()?;
            send_async(&mut socket, &ToChild::PlanErasure(request)).await?;
            receive_async(&mut socket).await
        };
        answer.await.unwrap_or_else(|error| Err(unavailable(&error)))
    }
}

#[async_trait]
impl SinkVerifier for SqlProcess {
    async fn verify(&self, name: String, repair: bool) -> Result<Verification, SqlError> {
        let answer = async {
            let mut socket = self.open_channel().await?.into_async()?;
            send_async(&mut socket, &ToChild::VerifySink { name, repair }).await?;
            receive_async(&mut socket).await
        };
        answer.await.unwrap_or_else(|error| Err(SqlError::internal(unavailable(&error))))
    }
}

fn unavailable(error: &io::Error) -> String {
    let cause =
        if error.kind() == io::ErrorKind::UnexpectedEof { "it has ended".to_owned() } else { error.to_string() };
    format!("the SQL process did not answer: {cause}; try again")
}
