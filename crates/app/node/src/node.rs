//! Starts and stops a whole server. This file shows the order of all parts.
//!
//! 1. The member opens the data directory, joins its cluster, and starts the shard.
//! 2. It waits until it has caught up. Meanwhile, the HTTP port serves only the routes for operators.
//! 3. The services, the SQL process and the listeners for clients start.
//!
//! A stop first hands over the leadership, so that clients continue on another member. It then closes the listeners,
//! completes the accepted requests, and writes a final checkpoint.
//!
//! A *service* is a background task of the shard. One that is added with `add` runs only while this node leads, and one
//! with `add_local` on every member. The *SQL process* is the child that runs queries, views and sinks.
//!
//! The *shard* is the replicated log with its state, and `shards.of_metadata()` is shard 0, which every member has. The
//! *engine* runs it, and `store` is its event store. *Sources* copy data from other systems, and *sinks* send data to
//! them. A `Follower` exists only on a read-only server that follows the bucket of another cluster. *End users* are the
//! customers of an application, who sign in with a JWT.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use daybook::DataDir;
use daybook_connector_api::source::{NodeParts, Sources};
use daybook_groups::{GroupService, MigrationPolicy};
use daybook_handle::{ServiceHandle, Services, ShardHandle};
use daybook_http_api::otlp::OtlpReceiver;
use daybook_http_api::topic::{StoredTables, TopicApi, TopicReaders};
use daybook_http_api::{Addresses, HttpPort, McpOptions, OperatorOptions, PortOptions, ShardView};
use daybook_kafka_api::Coordinators;
use daybook_listen::Transport;
use daybook_queues::persistent_subscription::{SubscriptionService, Subscriptions};
use daybook_queues::share_group::{ShareDelivery, ShareService};
use daybook_sampler::{Sampler, SamplerParts};
use daybook_settings::{GroupMigration, Settings, WalSync};
use daybook_sql_catalog::CatalogReader;
use daybook_table::KeyDecoder;
use daybook_upkeep::{Cleaner, TransactionTimeout};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::connector_settings::{UPSTREAM_KINDS, connector_policy};
use crate::distances::{Figures, sampler_options};
use crate::engine_options::engine_options;
use crate::erasure_routes::ErasureApi;
use crate::event_routes;
use crate::follow_bucket::Follower;
use crate::kafka_listeners;
use crate::member::{Ending, LocalMember, Port, end_user_transport, resolve};
use crate::node_metrics::NodeMetrics;
use crate::restored_erasures::{apply_pending, pending_path};
use crate::retention_holds::ClusterHolds;
use crate::setting_problems::{allowed_origins, check_settings, trusted_proxies};
use crate::sql_process::{RecordChecker, SqlProcess};
use crate::webhook_routes::WebhookApi;

/// How often histogram samples are aggregated. Otherwise they accumulate until `/metrics` is requested.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// A running node.
pub struct Node {
    pub kafka: SocketAddr,
    pub http: SocketAddr,
    pub sql: SocketAddr,
    pub end_users: Option<SocketAddr>,
    /// The persistent subscriptions, for a program that embeds the node.
    pub subscriptions: ServiceHandle<Subscriptions>,
    services: Services,
    sql_process: SqlProcess,
    record_checker: Arc<RecordChecker>,
    /// The engine and the membership, for a program that embeds the node.
    pub member: LocalMember,
    pub(crate) follower: Option<Arc<Follower>>,
    listener_tasks: Vec<JoinHandle<()>>,
    /// Reloads the certificate for end users, until it is dropped.
    _tls_tasks: JoinSet<()>,
    stop: watch::Sender<bool>,
}

impl Node {
    /// Opens the data directory and starts everything. When this returns, every listener accepts.
    /// `program` is the `daybook` program of the same build, which runs SQL.
    pub async fn start(program: &Path, settings: &Settings) -> anyhow::Result<Self> {
        let metrics = install_metrics()?;
        check_settings(settings)?;
        let migrated = settings.clone();
        tokio::task::spawn_blocking(move || crate::migrate::migrate_directory(&migrated)).await??;
        let member = open_member(settings, false).await?;
        tokio::select! {
            caught_up = catch_up(settings, &member, &metrics) => caught_up?,
            () = member.must_stop() => anyhow::bail!("this member needs a restart, or was removed; run it with `daybook serve`"),
        }
        Self::serve_clients(program, settings, member, metrics).await
    }

    /// Starts the services and the client listeners of a member that has caught up.
    pub(crate) async fn serve_clients(
        program: &Path,
        settings: &Settings,
        member: LocalMember,
        metrics: PrometheusHandle,
    ) -> anyhow::Result<Self> {
        let engine = member.engine();
        let store = engine.store();

        let (stop, stopped) = watch::channel(false);
        let shards = engine.shards();
        let mut services = Services::new(shards.of_metadata().clone());
        let access = crate::access_at_startup::start(settings, shards.of_metadata()).await?;
        services.add_local(|_, stop| access.clone().run(stop.cancel(std::future::pending())));
        let share_delivery = ShareDelivery::start(&mut services, share_settings(settings), access.clone());
        let coordinators = Coordinators {
            groups: services.add(GroupService(coordinator_settings(settings))),
            share: services.add(ShareService(share_delivery.clone())),
            share_delivery,
        };
        let bind_kafka = |address| {
            let options = daybook_kafka_api::Options {
                transport: member.transport(),
                ..kafka_options(settings, engine.directory())
            };
            daybook_kafka_api::Server::bind(address, options, shards.clone(), coordinators.clone(), access.clone())
        };
        let mut kafka = member.bind(Port::Kafka, bind_kafka).await?;
        let extra_kafka = kafka_listeners::bind_extra(&mut kafka, settings).await?;
        let mut http = bind_http(settings, &member).await?;
        let mut tls_tasks = JoinSet::new();
        let end_users = bind_for_end_users(settings, &mut http, &mut tls_tasks).await?;
        let subscriptions = services.add(SubscriptionService(store.clone()));
        let record_checker = RecordChecker::start(shards.of_metadata());
        let policy = connector_policy(settings);
        let temporary_files = daybook_account::TemporaryFiles::new(settings.data.clone());
        let parts = NodeParts { subscriptions: subscriptions.clone(), temporary_files };
        let owner_loss = Box::new(daybook_session::source_loss(access.clone()));
        let sources =
            Sources::start(store.clone(), settings.node.run_sources, policy, UPSTREAM_KINDS, parts, owner_loss)
                .context("can't start the sources")?;
        // The sampler measures the lag of all readers. It and the SQL process call each other, so it is set later.
        let sampler = Arc::new(OnceLock::new());
        let source_control = Arc::new(sources.clone());
        let sql_process = SqlProcess::start(
            program,
            settings,
            &member,
            access.clone(),
            source_control.clone(),
            Arc::clone(&sampler),
            stopped.clone(),
        )
        .await?;
        record_checker.connect(&sql_process);

        let follower = Follower::start(settings, &member, &sql_process, &mut services).await?;
        // Tells everything that removes records which of them tables, views and sinks have not read yet.
        let holds: Arc<dyn daybook_upkeep::Holds> = Arc::new(ClusterHolds {
            shard: shards.of_metadata().clone(),
            definitions: CatalogReader::new(shards.of_metadata().clone().into()),
            access: access.clone(),
            sql: sql_process.clone(),
            has_bucket: settings.tier.url.is_some(),
        });
        kafka.guard_removals(Arc::clone(&holds));
        store.guard_scavenges(Arc::clone(&holds));
        let cleaning = cleaner_options(settings, holds);
        let parts = SamplerParts {
            shards: shards.clone(),
            store: store.clone(),
            subscriptions: subscriptions.clone(),
            sources: source_control,
            node: Box::new(Figures::new(settings, sql_process.clone(), coordinators.share.clone(), metrics.clone())),
            options: sampler_options(settings, &cleaning),
        };
        let sampler = sampler.get_or_init(|| Sampler::new(parts));
        services.add_local(|_, stop| sampler.clone().run(stop.cancel(std::future::pending())));

        let node_metrics = NodeMetrics {
            recorded: metrics.clone(),
            sources: sources.clone(),
            shards: shards.clone(),
            sql_process: sql_process.clone(),
            sampler: sampler.clone(),
        };
        let addresses = Addresses {
            kafka: kafka.local_addr(),
            http: http.local_addr(),
            sql: sql_process.address,
            has_tls: settings.tls.certificate.is_some(),
        };
        let topics = TopicApi {
            shards: shards.clone(),
            kafka: kafka.local_client(),
            coordinators,
            stored_tables: stored_tables(shards.of_metadata()),
            readers: topic_readers(shards.of_metadata()),
            stopping: stopped.clone(),
        };
        let new_topic_partitions =
            settings.kafka.auto_create_topics.then_some(settings.kafka.default_partitions as i32);
        let erasures = ErasureApi {
            shard: shards.of_metadata().clone(),
            sql: sql_process.clone(),
            cluster_id: engine.directory().cluster_id.clone(),
        };
        let routes = operator_routes(settings, &member, Some(addresses), move || node_metrics.render())
            .merge(event_routes::routes(store, subscriptions.clone(), &stopped))
            .merge(daybook_http_api::access::routes())
            .merge(daybook_http_api::registry::routes(member.engine().shards().of_metadata().clone()))
            .merge(daybook_http_api::distance::routes(sampler.clone()))
            .merge(topics.routes())
            .merge(erasures.routes())
            .merge(WebhookApi { sources: sources.clone(), sql: sql_process.clone() }.routes())
            .merge(OtlpReceiver::new(shards.clone(), new_topic_partitions).routes())
            .merge(sql_process.routes(settings));
        let routes = daybook_http_api::with_mcp(routes, mcp_options(settings)).with_openapi();
        let http = http.forwarding_to(member.share_routes(routes.clone(), access.clone()));

        services.add_local(|shard, stop| stop.cancel(crate::lost_writes::maintain(settings.data.clone(), shard)));
        services.add_local(|_, stop| sources.serve(stop));
        let clock = member.engine().log().clock();
        let cleaner = Cleaner { clock: Arc::clone(&clock), options: cleaning };
        services.add_local(|shard, stop| cleaner.run(shard, stop));
        let id_expiration_ms = settings.transaction.id_expiration_ms as i64;
        services.add(TransactionTimeout { clock, id_expiration_ms });
        services.add(crate::earlier_tables::EarlierTables);
        let kafka_addr = kafka.local_addr();
        let http_addr = http.local_addr();
        let sql_addr = sql_process.address;
        let until_stopped = |mut stopped: watch::Receiver<bool>| async move {
            // An error means that the node was dropped, which also stops its listeners.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        };
        let listener_tasks = vec![
            tokio::spawn(kafka.run(until_stopped(stopped.clone()))),
            tokio::spawn(http.run(routes, access.clone(), until_stopped(stopped.clone()))),
            tokio::spawn(keep_up_metrics(metrics, stopped)),
        ];
        member.announce(kafka_addr.port(), http_addr.port(), sql_addr.port(), extra_kafka).await?;
        Ok(Self {
            kafka: kafka_addr,
            http: http_addr,
            sql: sql_addr,
            end_users,
            subscriptions,
            services,
            sql_process,
            record_checker,
            member,
            follower,
            listener_tasks,
            _tls_tasks: tls_tasks,
            stop,
        })
    }

    /// Hands over leadership, closes the listeners, completes accepted requests and writes a final checkpoint. Returns
    /// the member's own reason to stop, if it has one.
    pub async fn stop(self) -> anyhow::Result<Option<Ending>> {
        // First, so that clients can continue on the new leader while the connections here are drained.
        self.member.hand_over().await;
        self.stop.send_replace(true);
        for task in self.listener_tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a listener task failed");
            }
        }
        self.sql_process.close().await;
        // Before the log closes, so that services can save their progress.
        self.services.stop().await;
        drop(self.record_checker);
        self.member.close().await
    }
}

/// Brings the data directory to the timeline of the latest promotion, and calls [`LocalMember::open`].
pub(crate) async fn open_member(settings: &Settings, expects_members: bool) -> anyhow::Result<LocalMember> {
    crate::member::empty_if_removed(settings).await?;
    crate::promotion::reach_latest_timeline(settings).await?;
    LocalMember::open(settings, engine_options(settings), expects_members).await
}

/// Waits until the member has caught up, and has applied the erasures of a restore. Meanwhile, the HTTP port serves only
/// the routes for operators.
pub(crate) async fn catch_up(
    settings: &Settings,
    member: &LocalMember,
    metrics: &PrometheusHandle,
) -> anyhow::Result<()> {
    let mut prepared = Box::pin(async {
        member.catch_up().await?;
        member.local().obtain_secret_keys().await;
        apply_pending(&settings.data, member.engine().store().shard()).await
    });

    if !member.engine().status().borrow().caught_up || pending_path(&settings.data).exists() {
        let http = bind_http(settings, member).await?;
        tracing::info!(http = %http.local_addr(), cluster = member.address(), "waiting to catch up with a leader");
        let metrics = metrics.clone();
        let routes =
            operator_routes(settings, member, None, move || metrics.render()).while_starting(crate::member::starting);
        let access = daybook_auth::Access::new(
            member.engine().shards().of_metadata().clone(),
            crate::access_at_startup::options(settings)?,
        );
        // Dropping the listener closes its connections without a grace period.
        tokio::select! {
            result = &mut prepared => return result,
            () = http.run(routes, access, std::future::pending()) => {}
        }
    }
    prepared.await
}

async fn bind_http(settings: &Settings, member: &LocalMember) -> anyhow::Result<HttpPort> {
    let addresses = [
        Some(&settings.http.listen),
        settings.http.advertised.as_ref(),
        settings.kafka.advertised.as_ref(),
        settings.cluster.advertised.as_ref(),
    ];
    let allowed =
        settings.http.allowed_hosts.iter().flat_map(|names| names.split(',')).map(|name| name.trim().to_owned());
    let host_names = addresses.into_iter().flatten().map(|address| address.host.clone()).chain(allowed).collect();
    let options = PortOptions {
        host_names,
        oidc: crate::issuer_settings::oidc_provider(settings)?,
        origins: allowed_origins(settings)?,
        connections_max: settings.http.connections_max as usize,
        connections_per_user_max: settings.http.connections_per_user_max as usize,
        end_user_requests_per_address_max: settings.http.end_user_requests_per_address_max as usize,
        transport: Transport { proxies: trusted_proxies(settings)?, ..member.transport() },
        is_outdated: member.engine().shards().of_metadata().watch_outdated(),
        ..PortOptions::default()
    };
    member.bind(Port::Http, |address| HttpPort::bind(address, options.clone())).await
}

async fn bind_for_end_users(
    settings: &Settings,
    http: &mut HttpPort,
    tls_tasks: &mut JoinSet<()>,
) -> anyhow::Result<Option<SocketAddr>> {
    let Some(listen) = &settings.http.end_user_listen else { return Ok(None) };
    let failure = || format!("can't listen for end users on {listen}; check http.end_user_listen");
    let address = resolve(&listen.to_string()).with_context(failure)?;
    let transport = end_user_transport(settings, tls_tasks)?;
    http.bind_for_end_users(address, transport).await.map(Some).with_context(failure)
}

fn operator_routes(
    settings: &Settings,
    member: &LocalMember,
    addresses: Option<Addresses>,
    metrics: impl Fn() -> String + Send + Sync + 'static,
) -> daybook_listen::route::Routes {
    daybook_http_api::routes(operator_options(settings, member, addresses, metrics))
        .merge(crate::console::routes())
        .merge(member.routes())
        .merge(crate::backup_routes::routes(member.engine(), member.local(), member.views()))
        .for_operators()
}

/// `addresses` is `None` until the client listeners are open.
pub(crate) fn operator_options(
    settings: &Settings,
    member: &LocalMember,
    addresses: Option<Addresses>,
    metrics: impl Fn() -> String + Send + Sync + 'static,
) -> OperatorOptions {
    let local = member.local();
    let main = local.main.shard.clone();
    let shard_view = ShardView {
        needs_no_leader: Arc::new(move || main.serves_stale_reads()),
        status: member.engine().status(),
        wal_sync: wal_sync_name(settings.wal.sync),
        waiting_for: Arc::new(move || local.awaited()),
    };
    OperatorOptions { shards: vec![shard_view], metrics: Arc::new(metrics), addresses }
}

pub(crate) fn install_metrics() -> anyhow::Result<PrometheusHandle> {
    const BUCKETS_SECONDS: &[f64] =
        &[0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
    let recorder = PrometheusBuilder::new().set_buckets(BUCKETS_SECONDS)?.build_recorder();
    let handle = recorder.handle();
    // A second node in one process (tests do that) shares the first one's recorder, and reports nothing of its own.
    let _ = metrics::set_global_recorder(recorder);
    Ok(handle)
}

pub(crate) async fn keep_up_metrics(metrics: PrometheusHandle, mut stopped: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return,
            () = tokio::time::sleep(METRICS_UPKEEP) => metrics.run_upkeep(),
        }
        // The allocator returns unused pages to the system only while it is busy.
        mimalloc::collect(false);
    }
}

fn wal_sync_name(sync: WalSync) -> &'static str {
    match sync {
        WalSync::Always => "always",
        WalSync::Os => "os",
    }
}

fn mcp_options(settings: &Settings) -> McpOptions {
    McpOptions {
        allows_writes: settings.mcp.allow_writes,
        rows_max: settings.mcp.rows_max as usize,
        result_bytes_max: settings.mcp.result_bytes_max.0 as usize,
        timeout: Duration::from_millis(settings.mcp.timeout_ms),
    }
}

fn stored_tables(shard: &ShardHandle) -> StoredTables {
    let catalog = CatalogReader::new(shard.clone().into());
    Arc::new(move |topic| {
        let catalog = catalog.current();
        let tables = catalog.all().filter(|table| table.is_stored_table());
        let of_topic = tables.filter(|table| table.table().is_ok_and(|table| table.topic == topic));
        of_topic.map(|table| table.name.clone()).collect()
    })
}

fn topic_readers(shard: &ShardHandle) -> TopicReaders {
    let shard = shard.clone();
    let definitions = CatalogReader::new(shard.clone().into());
    Arc::new(move |topic| {
        let definitions = definitions.current();
        let readers = definitions.readers_of(topic, &shard.catalog());
        readers.into_iter().map(|reader| (reader.kind, reader.name.clone())).collect()
    })
}

fn cleaner_options(settings: &Settings, holds: Arc<dyn daybook_upkeep::Holds>) -> daybook_upkeep::Options {
    let cleaner = &settings.cleaner;
    daybook_upkeep::Options {
        retention_interval: Duration::from_millis(cleaner.retention_interval_ms),
        compaction_interval: Duration::from_millis(cleaner.compaction_interval_ms),
        bytes_per_second_max: cleaner.bytes_per_second_max.0,
        key_map_bytes_max: cleaner.key_map_bytes_max.0,
        has_keyed_table: daybook_session::has_keyed_table,
        row_identities,
        holds,
        next_retention_ms: Arc::default(),
    }
}

/// For the tables over `topic`, the functions that compute which row the key of a record means. The keys `7` and
/// `{"id":7}` can mean the same row.
fn row_identities(shard: &ShardHandle, topic: &str) -> Result<Vec<daybook_upkeep::IdentifyRows>, String> {
    let definitions = daybook_view::SqlCatalog::new(shard.definitions());
    let decoders = KeyDecoder::all_of_topic(topic, definitions.tables(), &shard.clone().into());
    let boxed = |mut decoder: KeyDecoder| -> daybook_upkeep::IdentifyRows {
        Box::new(move |records, partition| {
            decoder.identities(records.iter(), partition).map_err(|error| error.to_string())
        })
    };
    Ok(decoders.map_err(|error| error.message)?.into_iter().map(boxed).collect())
}

fn coordinator_settings(settings: &Settings) -> daybook_groups::Settings {
    daybook_groups::Settings {
        initial_rebalance_delay_ms: settings.group.initial_rebalance_delay_ms.into(),
        session_timeout_min_ms: settings.group.session_timeout_min_ms as i32,
        session_timeout_max_ms: settings.group.session_timeout_max_ms as i32,
        group_size_max: settings.group.size_max as usize,
        offsets_retention_ms: u64::from(settings.group.offsets_retention_minutes) * 60_000,
        offsets_retention_check_interval_ms: settings.group.offsets_retention_check_interval_ms.into(),
        consumer: consumer_settings(settings),
        ..daybook_groups::Settings::default()
    }
}

fn consumer_settings(settings: &Settings) -> daybook_groups::ConsumerSettings {
    let group = &settings.group;
    daybook_groups::ConsumerSettings {
        session_timeout_ms: group.consumer_session_timeout_ms.into(),
        heartbeat_interval_ms: group.consumer_heartbeat_interval_ms.into(),
        rebalance_heartbeat_interval_ms: group.consumer_rebalance_heartbeat_interval_ms.into(),
        assignment_interval_ms: group.consumer_assignment_interval_ms.into(),
        group_size_max: group.consumer_size_max as usize,
        migration_policy: match group.consumer_migration_policy {
            GroupMigration::Disabled => MigrationPolicy::Disabled,
            GroupMigration::Upgrade => MigrationPolicy::Upgrade,
            GroupMigration::Downgrade => MigrationPolicy::Downgrade,
            GroupMigration::Bidirectional => MigrationPolicy::Bidirectional,
        },
    }
}

fn kafka_options(settings: &Settings, data: &DataDir) -> daybook_kafka_api::Options {
    let kafka = &settings.kafka;
    daybook_kafka_api::Options {
        advertised: kafka_listeners::advertised(settings, &kafka.listen, kafka.advertised.as_ref()),
        node_id: data.node_id as i32,
        cluster_id: data.cluster_id.clone(),
        log_dir: std::path::absolute(&settings.data).unwrap_or_else(|_| settings.data.clone()).display().to_string(),
        auto_create_topics: kafka.auto_create_topics,
        has_bucket: settings.tier.url.is_some(),
        default_partitions: kafka.default_partitions as i32,
        connections_max: kafka.connections_max as usize,
        request_bytes_max: kafka.request_bytes_max.0 as usize,
        connection_in_flight_bytes_max: kafka.in_flight_bytes_max.0 as usize,
        idle_timeout: Duration::from_millis(kafka.idle_timeout_ms),
        transaction_timeout_max_ms: settings.transaction.timeout_max_ms as i32,
        transactional_id_expiration_ms: settings.transaction.id_expiration_ms as i64,
        groups: coordinator_settings(settings),
        share: share_settings(settings),
        ..daybook_kafka_api::Options::default()
    }
}

fn share_settings(settings: &Settings) -> daybook_queues::share_group::Settings {
    let group = &settings.group;
    daybook_queues::share_group::Settings {
        lock_ms: group.share_record_lock_duration_ms,
        lock_ms_min: group.share_record_lock_duration_min_ms,
        lock_ms_max: group.share_record_lock_duration_max_ms,
        delivery_count_limit: group.share_delivery_count_limit,
        members_max: group.share_size_max as usize,
        ..daybook_queues::share_group::Settings::default()
    }
}
