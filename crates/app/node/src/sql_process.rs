//! Runs SQL sessions and materialized views in a child process, so that no query can end the process that takes writes.
//!
//! The node owns the SQL port and lends it to each child. Clients that connect during a restart wait in its queue.

mod child;
mod child_metrics;
mod child_requests;
mod constraints;
mod http;
pub(crate) mod memory_limit;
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
use daybook_connector_statements::sink::Verification;
use daybook_connector_statements::source::{RequestCheck, SourceControl};
use daybook_handle::ViewReport;
use daybook_net::ipc::{Call, Link, SharedCounters};
use daybook_remote::ShardServer;
use daybook_sampler::{Sampler, SqlReaders};
use daybook_session::SqlError;
use daybook_settings::Settings;
use daybook_types::Lsn;
use daybook_view::erasure::{ErasurePlan, ErasureRequest};
use daybook_view::{DumpPages, PlacedCopy, RetentionHolds, ViewStates};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::erasure_routes::ErasureApi;
use crate::member::{LocalMember, Port, QueryServer, SinkVerifier};

pub use self::child::run_sql_process;
use self::child_requests::ToChild;
pub(crate) use self::constraints::RecordChecker;
use self::messages::{Start, receive_pages};
use self::node_services::NodeServices;
use self::supervisor::Supervisor;

/// Where the state of views is kept, in the directory of their shard.
pub(crate) const VIEWS_DIR: &str = "views";
/// After this time, `/metrics` omits the series of the child.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request waits for a new child.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a *dump*, which copies the stored views for a backup or another member, waits for each of its pages.
const DUMP_TIMEOUT: Duration = Duration::from_secs(60);

/// The node's handle to whichever child is running. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct SqlProcess {
    pub address: SocketAddr,
    /// `None` between two children. The sender is dropped after the last one.
    link: watch::Receiver<Option<Arc<Link>>>,
    /// The state of each table and view, as the child last sent it. The node passes it on to the other members.
    view_reports: Arc<Mutex<Vec<(String, ViewReport)>>>,
    /// The offsets that the tables and views have stored, so that retention keeps what they still need.
    pub holds: Arc<RetentionHolds>,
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
        let process =
            Self { address: listener.local_addr()?, link, view_reports: Arc::default(), holds: Arc::default() };

        let shard = member.engine().shards().of_metadata().clone();
        let cluster_id = member.engine().directory().cluster_id.clone();
        let services = NodeServices {
            erasures: ErasureApi { shard: shard.clone(), sql: process.clone(), cluster_id },
            runtime: tokio::runtime::Handle::current(),
            access,
            leader_sources: member.share_sources(&sources),
            sources,
            sampler,
            other_members: member.view_fetcher(),
            query_servers: Arc::new(member.share_queries(Arc::new(process.clone()))),
            remote_sinks: member.share_sinks(Arc::new(process.clone())),
            view_reports: Arc::clone(&process.view_reports),
            holds: Arc::clone(&process.holds),
        };
        let counters = SharedCounters::create(4)?;
        daybook_world::share_running_syncs(&counters.values[supervisor::RUNNING_SYNCS]);

        let supervisor = Supervisor {
            program: program.to_owned(),
            start: Start::new(settings, crate::access_at_startup::options(settings)?),
            listener,
            shard: Arc::new(ShardServer::new(shard).context("can't share memory with the SQL process")?),
            counters,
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
        self.report(ToChild::metrics())
    }

    /// Like [`Self::metrics`], for the positions of views and sinks.
    pub fn readers(&self) -> Option<SqlReaders> {
        self.report(ToChild::readers())
    }

    fn report<T: DeserializeOwned>(&self, call: Call<ToChild, T>) -> Option<T> {
        let link = self.link.borrow().clone()?;
        link.open(call).and_then(|stream| stream.with_timeout(METRICS_TIMEOUT)?.receive()).ok()
    }

    /// Lets all tables and views that are not stalled store their input up to `lsn`. Returns false if that takes longer
    /// than a few seconds. With `topics`, only the readers of these do.
    pub async fn store_views(&self, lsn: Lsn, topics: Option<Vec<daybook_types::TopicId>>) -> bool {
        self.call(ToChild::store_views(lsn, topics)).await.unwrap_or(false)
    }

    /// Waits until the child has notified its clients, stored its views and ended. Call after signalling shutdown.
    pub async fn close(mut self) {
        while self.link.changed().await.is_ok() {}
    }

    /// Evaluates the condition of a webhook source. The outer error says that the process is not available.
    pub async fn check_request(&self, request: RequestCheck) -> Result<Result<bool, SqlError>, String> {
        self.call(ToChild::check_request(request)).await
    }

    async fn call<A: DeserializeOwned>(&self, call: Call<ToChild, A>) -> Result<A, String> {
        let answer = async { self.running().await?.open_async(call).await?.receive().await };
        answer.await.map_err(|error| unavailable(&error))
    }

    /// Waits for the next child if none is running.
    async fn running(&self) -> io::Result<Arc<Link>> {
        let mut links = self.link.clone();
        let running = async { links.wait_for(Option::is_some).await.ok()?.clone() };
        let link = tokio::time::timeout(RESTART_TIMEOUT, running).await.ok().flatten();
        link.ok_or_else(|| io::Error::other("it is not running"))
    }
}

#[async_trait]
impl ViewStates for SqlProcess {
    fn reports(&self) -> Vec<(String, ViewReport)> {
        self.view_reports.lock().clone()
    }

    async fn labeled_copies(&self) -> Result<Vec<PlacedCopy>, String> {
        self.call(ToChild::labeled_copies()).await
    }

    fn holds(&self) -> &RetentionHolds {
        &self.holds
    }

    async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String> {
        let link = self.running().await.map_err(|error| unavailable(&error))?;
        let call = ToChild::dump(only.map(str::to_owned));
        let begin = move || {
            let stream = link.open(call).and_then(|stream| stream.with_timeout(DUMP_TIMEOUT));
            let mut pages = receive_pages(stream.map_err(|error| unavailable(&error))?);
            let _empty_first_page = pages.next().transpose()?;
            Ok::<DumpPages, String>(Box::new(pages))
        };
        spawn_blocking(begin).await.map_err(|error| unavailable(&error.into()))?
    }

    async fn search_keys(
        &self,
        topic: String,
        keys: Vec<bytes::Bytes>,
    ) -> Result<daybook_view::erasure::SelectedRecords, String> {
        self.call(ToChild::search_keys(topic, keys)).await?
    }

    async fn plan_erasure(&self, request: ErasureRequest) -> Result<ErasurePlan, String> {
        self.call(ToChild::plan_erasure(request)).await?
    }
}

#[async_trait]
impl SinkVerifier for SqlProcess {
    async fn verify(&self, name: String, repair: bool) -> Result<Verification, SqlError> {
        self.call(ToChild::verify_sink(name, repair)).await.map_err(SqlError::internal)?
    }
}

#[async_trait]
impl QueryServer for SqlProcess {
    /// Does not wait for a new child, because another member can answer meanwhile.
    async fn connect(&self) -> io::Result<tokio::net::UnixStream> {
        let link = self.link.borrow().clone().ok_or(io::ErrorKind::NotConnected)?;
        Ok(link.open_async(ToChild::queries()).await?.into_socket())
    }
}

fn unavailable(error: &io::Error) -> String {
    let cause =
        if error.kind() == io::ErrorKind::UnexpectedEof { "it has ended".to_owned() } else { error.to_string() };
    format!("the SQL process did not answer: {cause}; try again")
}
