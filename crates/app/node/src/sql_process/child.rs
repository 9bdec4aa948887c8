//! The main function of the SQL process, which the node starts as its child.
//!
//! Queries, views and sinks run here, so that a crash or a lack of memory cannot stop the log. The child gets its
//! settings, the SQL port and a link to the shard from the node. It then opens the views, starts the sinks and serves
//! SQL clients, until the node stops it or ends.
//!
//! The two processes share four counters in memory. The child counts heartbeats, and notes the view or the user that
//! makes it end, so that the node can suspend them. The node counts its running fsyncs, to which scans yield. The
//! *column cache* has copies of rows in Parquet files, its *chunks*. A *stored relation* is a materialized view or a
//! table with a key.
//!
//! The *shard* is the replicated log with its state, which stays in the node. `link` is the socket for all other
//! requests between the two processes. The *scrub* is the periodic check of files for damage.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use daybook_account::ProcessLimits;
use daybook_auth::{Access, AuditEvent, AuditForwarder};
use daybook_command::ProposeError;
use daybook_handle::ShardClient;
use daybook_net::ipc::{Link, SharedCounters};
use daybook_session::{STACK_BYTES, Sql, SqlOptions, SqlParts};
use daybook_settings::{Settings, WalSync};
use daybook_shard::Storage;
use daybook_sink_runtime::Sinks;
use daybook_sql_api::{Options, Server};
use daybook_table::column_cache::{CacheOptions, ColumnCache};
use daybook_view::{ViewOptions, Views};
use daybook_world::platform;
use daybook_world::spawn_detached;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::VIEWS_DIR;
use super::child_requests::{ChildServices, ToChild};
use super::messages::Start;
use super::node_services::{NodeClient, ToNode};
use super::sinks::MemberSinks;
use crate::connector_settings::{connection_kinds, connector_policy, file_options, source_kinds};
use crate::node::{install_metrics, keep_up_metrics};

/// The temporary files of sinks, in the data directory.
const SINKS_DIR: &str = "sink-scratch";
/// More threads than cores: a long computation occupies one or two threads, and other queries must still be served.
const THREADS: usize = 16;
/// These threads run no statements, so that they can always serve connections.
const FREE_THREADS: usize = 4;
/// For scans, including those of open cursors, and for computations when the threads above are busy.
const BLOCKING_THREADS_MAX: usize = 4096;
/// Maximum delay for clients when all threads are computing or sleeping.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);
/// A third of the usual share of a busy processor. With less, views would fall behind under heavy writes.
const NICE_INCREMENT: i32 = 5;
const CHANNELS_INTERVAL: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// A report visits every table and view, so it is made less often if there are many.
const REPORT_INTERVAL_PER_RELATION: Duration = Duration::from_millis(1);
/// Each report without a change adds that interval once more, up to this multiple.
const REPORT_SLOWDOWN_MAX: u32 = 5;
/// How long clients have to receive their responses after shutdown begins.
const GRACE: Duration = Duration::from_secs(5);

/// `daybook sql-process`: runs until the node stops it or ends. `start_log` receives the log filter.
///
/// # Errors
/// If standard input is not the link to a node, or the views or the certificates cannot be opened.
pub fn run_sql_process(start_log: impl FnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let link = Arc::new(Link::from(io::stdin().as_fd().try_clone_to_owned()?));
    let shard_link = link.receive_descriptor().context("this command is internal; use `daybook serve`")?;
    let [failed_view, heartbeat, running_syncs, failed_user] = SharedCounters::open(link.receive_descriptor()?)?.values
    else {
        anyhow::bail!("the node has not shared four counters");
    };
    let listener = link.receive_descriptor()?;
    let start: Start = link.receive_value()?;

    let settings = start.settings()?;
    start_log(settings.log.level.as_str())?;
    prepare_process()?;
    daybook_account::enforce(process_limits(&settings, &start), failed_view, failed_user)?;
    daybook_account::allow_overflow(&settings.data, settings.sql.overflow_bytes_max.0)?;

    // Scans in this process yield to the node's fsyncs. They read only the column cache, which exists to be read again,
    // so no limit makes them evict its pages from the page cache.
    daybook_world::share_running_syncs(running_syncs);
    daybook_world::set_scan_cache_bytes(u64::MAX);

    let runtime = Builder::new_multi_thread()
        .worker_threads(THREADS)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .thread_name("sql")
        .thread_stack_size(STACK_BYTES)
        .build()?;
    keep_awake(runtime.handle().clone(), heartbeat)?;
    let shard = daybook_remote::connect(shard_link.into(), runtime.handle().clone(), node_lost)?;
    let served = runtime.block_on(serve(&settings, start, shard, link, listener.into()));

    // Dropping it would wait for queries that are still computing.
    std::mem::forget(runtime);
    served
}

fn prepare_process() -> io::Result<()> {
    // If the node ended before this call, the next request to it fails.
    platform().become_expendable_child("daybook-sql")?;

    // Many busy threads here must not outweigh the few that take writes. Linux schedules a session as one group, except
    // in a container, where the nice value applies instead; see "The autogroup feature" in sched(7).
    let _ = rustix::process::setsid();
    platform().lower_thread_priority(NICE_INCREMENT);
    Ok(())
}

async fn serve(
    settings: &Settings,
    start: Start,
    shard: ShardClient,
    link: Arc<Link>,
    listener: std::net::TcpListener,
) -> anyhow::Result<()> {
    // systemd signals both processes. The node decides when this one stops.
    let _ignored = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let (stop, mut stopping) = watch::channel(false);
    let metrics = install_metrics()?;
    tokio::spawn(keep_up_metrics(metrics.clone(), stopping.clone()));

    let node = Arc::new(NodeClient(Arc::clone(&link)));
    let directory = settings.data.join(Storage::shard_dir(shard.id())).join(VIEWS_DIR);
    let options = ViewOptions {
        other_members: Some(node.clone()),
        suspended: start.suspended_views,
        sink_keeps_earlier_rows: crate::connector_settings::sink_keeps_earlier_rows,
        column_cache: open_column_cache(settings, &shard)?,
        ..view_options(settings, start.memory_bytes_max)
    };
    let views = Views::start(shard.clone(), directory, options).await.context("can't start the materialized views")?;
    report_views(views.clone(), Arc::clone(&link))?;
    scrub_views(views.clone(), settings);
    close_unused_channels(shard.clone())?;

    let policy = connector_policy(settings);
    let scratch = settings.data.join(SINKS_DIR);
    let kinds = settings.node.run_sinks.then_some(crate::connector_settings::TARGET_KINDS);
    let outputs = Sinks::start(shard.clone(), views.clone(), Some(node.clone()), policy, scratch, kinds)?;
    let sinks = settings.node.run_sinks.then(|| outputs.clone());
    let control =
        sinks.clone().map(|local| Arc::new(MemberSinks { local, shard: shard.clone(), node: node.clone() }) as _);

    // The node queues the audit records, so that a client cannot remove them by ending this process.
    let access = Access::auditing_to(shard.clone(), start.access, NodeClient(Arc::clone(&link)));
    let files = file_options(settings, start.own_bucket.clone());
    let options =
        SqlOptions { files, suspended_users: start.suspended_users, ..sql_options(settings, start.memory_bytes_max) };
    let sql = Sql::new(SqlParts {
        shard: shard.clone(),
        access: access.clone(),
        views: views.clone(),
        sources: Some(node.clone()),
        sinks: control,
        options,
    });
    sql.set_members(node.clone());
    sql.set_erasures(node.clone());
    sql.set_distances(node);
    let refreshes = tokio::spawn(sql.clone().refresh_on_schedule());

    let mut tls_tasks = JoinSet::new();
    let transport = crate::member::client_transport(settings, &mut tls_tasks)?;
    let server = Server::on(listener, Options { transport, ..listener_options(settings) }, sql.clone())?;
    let mut stopped = stopping.clone();
    let server = tokio::spawn(server.run(async move { drop(stopped.wait_for(|stopped| *stopped).await) }));

    let routes =
        daybook_sql_api::http::router(sql.clone(), shard.clone(), listener_options(settings), stopping.clone());
    let services = ChildServices {
        runtime: Handle::current(),
        metrics,
        shard: shard.clone(),
        views: views.clone(),
        sinks,
        sql,
        access,
        routes,
        stop,
    };
    let closed = || node_lost(io::ErrorKind::UnexpectedEof.into());
    let answer = move |request, channel| ToChild::answer(request, &services, channel);
    spawn_detached("node", move || link.serve("node", answer, closed))?;

    drop(stopping.wait_for(|stopping| *stopping).await);
    refreshes.abort();
    if tokio::time::timeout(GRACE, server).await.is_err() {
        tracing::warn!("shutting down with queries still running");
    }
    outputs.close().await;
    views.close().await;
    Ok(())
}

fn open_column_cache(settings: &Settings, shard: &ShardClient) -> anyhow::Result<ColumnCache> {
    // Without fsync, a power failure can remove records that a chunk has, and other records then get their offsets. So
    // the id of the machine's boot becomes part of the cache's `origin`, and chunks of an earlier boot are not used.
    let boot = if settings.wal.sync == WalSync::Always { String::new() } else { daybook_membership::boot_id() };
    let options = CacheOptions {
        disk_bytes_max: settings.sql.column_cache_bytes_max.0,
        memory_bytes_max: (settings.sql.column_memory_bytes_max.0 as usize)
            .min(daybook_account::process_bytes_max() / 8),
        origin: format!("{} {boot}", env!("CARGO_PKG_VERSION")),
        ..match settings.sql.column_cache_test_rows {
            0 => CacheOptions::default(),
            rows => CacheOptions::immediate(rows as usize),
        }
    };

    let dir = settings.data.join(Storage::shard_dir(shard.id())).join(daybook::COLUMN_CACHE_DIR);
    ColumnCache::open(dir.clone(), options)
        .with_context(|| format!("can't open the column cache; delete {}, which loses no data", dir.display()))
}

fn scrub_views(views: Views, settings: &Settings) {
    tokio::spawn(crate::member::repeat_scrub(settings.scrub.clone(), move |paced| {
        daybook_view::scrub(&views, &mut |bytes| {
            metrics::counter!("daybook_scrub_view_bytes_total").increment(bytes);
            paced(bytes)
        });
    }));
}

/// Each socket to the shard occupies a thread in the node. Unused ones are closed only during a call, and idle tables
/// make no calls, so this makes a trivial one at intervals.
fn close_unused_channels(shard: ShardClient) -> io::Result<()> {
    spawn_detached("shard-channels", move || {
        loop {
            std::thread::sleep(CHANNELS_INTERVAL);
            let _ = shard.now();
        }
    })
}

/// Sends the node what it reports to the other members, and what its retention must keep, whenever that changes.
fn report_views(views: Views, link: Arc<Link>) -> io::Result<()> {
    let mut sent = Vec::new();
    let mut sent_offsets = None;
    let mut slowdown = 1;
    spawn_detached("view-reports", move || {
        loop {
            let reports = views.locator().reports();
            let stored = daybook_view::stored_offsets(&views);
            let is_unchanged = reports == sent && sent_offsets.as_ref() == Some(&stored);
            slowdown = if is_unchanged { REPORT_SLOWDOWN_MAX.min(slowdown + 1) } else { 1 };
            let pause = REPORT_INTERVAL.max(REPORT_INTERVAL_PER_RELATION * reports.len() as u32 * slowdown);

            if reports != sent && link.call(ToNode::view_reports(reports.clone())).is_ok() {
                sent = reports;
            }
            if sent_offsets.as_ref() != Some(&stored) && link.call(ToNode::stored_offsets(stored.clone())).is_ok() {
                sent_offsets = Some(stored);
            }
            daybook_account::wait_while_quiet();
            std::thread::sleep(pause);
        }
    })
}

/// Only one runtime thread polls the network at a time. If it starts a long computation, the others stay asleep. Waking
/// one periodically makes it take over the polling, and shows the node that this process works.
fn keep_awake(runtime: Handle, heartbeat: &'static AtomicU64) -> io::Result<()> {
    spawn_detached("sql-awake", move || {
        loop {
            daybook_account::wait_while_quiet();
            std::thread::sleep(WAKE_INTERVAL);
            runtime.spawn(async move { heartbeat.fetch_add(1, Ordering::Relaxed) });
        }
    })
}

impl AuditForwarder for NodeClient {
    fn record(&self, event: AuditEvent) {
        self.0.call(ToNode::audit(event)).unwrap_or_else(|error| node_lost(error))
    }

    fn flush(&self) -> Result<(), ProposeError> {
        self.0.call(ToNode::flush_audit()).unwrap_or_else(|error| node_lost(error))
    }
}

fn node_lost(error: io::Error) -> ! {
    tracing::error!(%error, "the SQL process cannot reach its node and ends");
    std::process::exit(1)
}

fn process_limits(settings: &Settings, start: &Start) -> ProcessLimits {
    const MIB: usize = 1 << 20;
    let options = sql_options(settings, start.memory_bytes_max);
    let process_bytes_max = start.memory_bytes_max as usize;

    // Operators spill at the configured limit, by their own estimate. A statement also holds the copies that spilling
    // makes, batches between operators, and the blocks that it has read into the cache of the stored relations.
    let (_, block_bytes) = stored_relation_memory(settings, start.memory_bytes_max);
    let statement_bytes = 2 * options.memory_bytes_max + 64 * MIB + block_bytes as usize;
    let interrupted_cpu_max = Duration::from_millis(settings.sql.cancelled_cpu_ms_max);
    ProcessLimits {
        statement_bytes_max: statement_bytes.min(process_bytes_max / 3 * 2),
        process_bytes_max,
        interrupted_cpu_max,
        view_planning_cpu_max: 4 * interrupted_cpu_max,
        busy_workers_max: THREADS - FREE_THREADS,
    }
}

fn sql_options(settings: &Settings, process_bytes_max: u64) -> SqlOptions {
    let sql = &settings.sql;
    SqlOptions {
        // A statement may hold twice this amount, and a growing buffer can double that before the statement is stopped.
        memory_bytes_max: sql.memory_bytes_max.0.min(process_bytes_max / 8) as usize,
        user_share_percent: sql.user_share_percent as usize,
        statements_per_user_max: sql.statements_per_user_max as usize,
        subscriptions_per_user_max: sql.subscriptions_per_user_max as usize,
        temporary_bytes_per_user_max: sql.temporary_bytes_per_user_max.0 as usize,
        log_min_duration: sql.log_min_duration_statement_ms.map(|ms| Duration::from_millis(ms.into())),
        temporary_directory: settings.data.clone(),
        data_directory: Some(settings.data.clone()),
        source_kinds: source_kinds(),
        connection_kinds: connection_kinds(),
        sink_position_option: crate::connector_settings::sink_position_option,
        sink_tuning_options: crate::connector_settings::sink_tuning_options,
        sinks_require_connection: settings.sinks.require_connection,
        ..SqlOptions::default()
    }
}

/// Divides the budget of the stored relations into the bytes for their state and for the blocks that they read.
fn stored_relation_memory(settings: &Settings, process_bytes_max: u64) -> (u64, u64) {
    let bytes = settings.sql.view_memory_bytes_max.0.min(process_bytes_max / 4);
    (bytes - bytes / 4, bytes / 4)
}

fn view_options(settings: &Settings, process_bytes_max: u64) -> ViewOptions {
    let sql = &settings.sql;
    let (state_bytes, block_bytes) = stored_relation_memory(settings, process_bytes_max);
    ViewOptions {
        runs_views: settings.node.run_views,
        memory_bytes_max: state_bytes as usize,
        time_behind_max: Some(Duration::from_millis(sql.view_behind_ms_max)),
        steps_behind_max: sql.view_steps_behind_max as usize,
        checkpoint_interval: Duration::from_millis(sql.view_checkpoint_interval_ms),
        held_bytes_max: sql.held_changes_bytes_max.0 as usize,
        user_share_percent: sql.user_share_percent.into(),
        block_cache: daybook_kv::BlockCache::new(block_bytes),
        ..ViewOptions::default()
    }
}

fn listener_options(settings: &Settings) -> Options {
    let sql = &settings.sql;
    Options {
        connections_max: sql.connections_max as usize,
        reserved_connections: sql.reserved_connections as usize,
        user_share_percent: sql.user_share_percent as usize,
        message_bytes_max: sql.message_bytes_max.0 as usize,
        idle_timeout: Duration::from_millis(sql.idle_timeout_ms),
        subscribers_max: sql.subscribers_max as usize,
        ..Options::default()
    }
}
