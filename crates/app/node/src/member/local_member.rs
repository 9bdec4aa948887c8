//! Starts and stops this node as a member of its cluster. A single node takes the same path.
//!
//! `LocalMember` opens the data directory, the bucket, shard 0 and the *member port*, on which the members talk to each
//! other. It then runs the tasks that every member needs, such as reports, repairs and the replicas of data shards,
//! until one of them gives a reason to stop.
//!
//! The member port opens before the shard starts and closes after it has stopped, so that a leader can hand over.
//!
//! Shard 0 is the Raft group of all members, and a *data shard* is a further one on three of them. The *tier* keeps
//! copies in the bucket. The *member file* has what this member remembers outside its log. A *promotion* lets a
//! *standby*, a member in a second region, take over on a new *timeline*, which is a branch of the history.
//!
//! `Local` has what the tasks of this member share, and its `main` is the running shard 0. An `Ending` is the reason
//! why the member must stop or restart, such as its removal, or a snapshot of another member's state that the next
//! start installs. A *scavenge* removes deleted events from the disk. The *scrub* checks all files for damage.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use daybook::{DataDir, Daybook, MEMBER_FILE, SHARD, ShardBudget};
use daybook_auth::Access;
use daybook_cluster_api::peer::Network;
use daybook_cluster_api::{
    Cluster, LeaderSources, Local, LocalShard, OtherQueryServers, QueryServer, RemoteReader, RemoteSinks, Repairs,
    SendRate, SharedRoutes, SinkVerifier, ViewFetcher,
};
use daybook_command::{HostPort, Listeners, Member, MemberId};
use daybook_connector_statements::source::SourceControl;
use daybook_handle::{ConsistentPrefix, Services};
use daybook_listen::Transport;
use daybook_listen::route::Routes;
use daybook_membership::{BalanceService, ChangeError, DigestService, MemberFile, MembershipService, TimelineChange};
use daybook_settings::{Settings, WalSync};
use daybook_shard::ClusterOptions;
use daybook_tier::Tier;
use daybook_types::{Lsn, NodeId, NodeRole};
use daybook_view::{OtherMembers, ViewStates};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::connector_settings::checked_secret_keys;
use crate::member::copied_directory::{distrust_copy, remember_directory};
use crate::member::open_directory::{join_addresses, open_directory};
use crate::member::own_info::{check_profile, own_info};
use crate::member::ports::Port;
use crate::member::replace_state::StateReplacement;
use crate::member::replicas::Replicas;
use crate::member::scrub::{ShardFiles, repair_text_files};
use crate::member::stale_read_limit::StaleReadLimit;
use crate::member::start_without_leader::until_readable;
use crate::member::stop_reason::{Ending, hand_over, maintain_files, needs_log_repair};
use crate::member::stopped_member::credentials_of;
use crate::member::tier::{snapshot_target, tier_connection, tier_directory, tier_options};
use crate::member::transports::Transports;

const HEARTBEATS_PER_ELECTION_TIMEOUT: u32 = 10;
/// Data shards are many and fill the links, so they send fewer heartbeats than shard 0 and wait longer for them.
const DATA_SHARD_TIMEOUT_FACTOR: u32 = 2;
/// How long the start waits for the other members to learn this one's addresses. The registration continues afterwards.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The engine of this node, connected to the other members.
pub struct LocalMember {
    engine: Daybook,
    cluster: Arc<Cluster>,
    settings: Settings,
    transport: Transport,
    services: Services,
    replicas: Arc<Replicas>,
    /// Separate, because the replicas stop before the services of shard 0.
    supervisor: Services,
    ending: watch::Receiver<Option<Ending>>,
    tasks: JoinSet<()>,
    /// The member port runs until the sender is dropped.
    port: (oneshot::Sender<()>, JoinHandle<()>),
    data: Arc<DataDir>,
}

impl LocalMember {
    /// Opens the data directory, joins a cluster if the settings ask for it, and starts the engine and the member port.
    /// The only voter has applied its log on return. Other members must wait for [`Self::catch_up`].
    ///
    /// `expects_members` applies the port rules of a cluster to a node that no other node has joined yet.
    pub async fn open(settings: &Settings, options: daybook::Options, expects_members: bool) -> anyhow::Result<Self> {
        let mut tasks = JoinSet::new();
        let Transports { clients: transport, members } = Transports::load(settings, &mut tasks)?;
        let secret_keys = checked_secret_keys(settings)?;
        let (data, file, port) = open_directory(settings, &members, expects_members).await?;
        repair_text_files(&data.path);
        // A copied directory can lack entries that the original has acknowledged since, so its log is marked as
        // incomplete.
        distrust_copy(&data.path, &file)?;
        let stored = data.shards().with_context(|| format!("can't list {}", data.path.display()))?;
        require_fsync(settings, !stored.is_empty())?;

        let data = Arc::new(data);
        let remembered = file.get();
        let id = MemberId { node: NodeId(data.node_id), incarnation: data.incarnation };
        let member = Member { id, address: remembered.address.into() };
        let credentials = credentials_of(settings, &data, &file.get(), &members);

        let tier = Tier::open(&tier_options(&settings.tier), &tier_directory(&data, SHARD))?;
        let snapshots = snapshot_target(&data, SHARD, tier.clone());
        // The last run may have found that its state differs from that of the majority, or that a snapshot fits on the
        // disk only in place of the old files. The snapshot is pulled before the shard starts, so that the shard cannot
        // lead with a wrong state, or send it to others.
        let replacement =
            StateReplacement { data: &data, file: &file, snapshots: &snapshots, credentials: credentials.clone() };
        replacement.replace_if_different().await?;
        replacement.replace_in_place().await?;

        let network = Network::new(credentials, SHARD, Handle::current());
        let election_timeout = Duration::from_millis(settings.cluster.election_timeout_ms);
        // On a standby, this holds each shard back until the others have the entries that it refers to.
        let prefix = ConsistentPrefix::default();
        stored.iter().for_each(|shard| prefix.set_stored(*shard, true));
        let cluster_options = ClusterOptions {
            gate: Some(prefix.gate(SHARD)),
            address: Arc::clone(&member.address),
            transport: Arc::new(network.clone()),
            heartbeat_interval: election_timeout / HEARTBEATS_PER_ELECTION_TIMEOUT,
            election_timeout,
            log_keep_bytes: settings.cluster.log_keep_bytes.0,
            may_have_lost_writes: remembered.may_have_lost_writes,
            ..ClusterOptions::default()
        };
        let connection = || tier.as_deref().map(tier_connection);
        let open = || Daybook::open_member(Arc::clone(&data), options.clone(), cluster_options.clone(), connection());
        let engine = match open().await {
            Ok(engine) => engine,
            Err(error) => {
                replacement.replace_damaged(error).await?;
                open().await?
            }
        };
        remember_directory(&data.path, &file)?;
        prefix.follow(engine.store().shard());
        network.deliver_to(engine.log().inbound());

        let main = Arc::new(LocalShard {
            member,
            snapshots,
            network: network.clone(),
            shard: engine.store().shard().clone(),
            control: engine.control(),
            pins: engine.pins(),
            wal: engine.wal(),
            send_rate: Arc::new(SendRate::new(settings.cluster.snapshot_bytes_per_second_max.0)),
            repairs: Repairs::new(engine.index()),
            reports: Default::default(),
            stored_offsets: Default::default(),
        });
        let local = Arc::new(Local {
            main,
            replicas: Default::default(),
            info: watch::Sender::new(own_info(settings, id)),
            file: Arc::new(file),
            secret_keys,
            readiness: Default::default(),
            store: engine.store().clone(),
            views: Default::default(),
            sinks: Default::default(),
            sources: Default::default(),
            queries: Default::default(),
            follower: Default::default(),
            routes: Default::default(),
        });
        let (services, cluster) = start_services(settings, &local);

        let replicas = Arc::new(Replicas {
            local: Arc::clone(&local),
            data: Arc::clone(&data),
            settings: settings.clone(),
            budget: ShardBudget::new(options),
            prefix,
            cluster: ClusterOptions {
                heartbeat_interval: cluster_options.heartbeat_interval * DATA_SHARD_TIMEOUT_FACTOR,
                election_timeout: election_timeout * DATA_SHARD_TIMEOUT_FACTOR,
                may_have_lost_writes: false,
                ..cluster_options
            },
        });
        let mut supervisor = Services::new(local.main.shard.clone());
        supervisor.add_local(|_, stop| Arc::clone(&replicas).supervise(stored, stop));

        let reader = Arc::new(RemoteReader::new(&local));
        local.main.shard.set_remote(reader.clone());
        tasks.spawn(reader.follow_sizes());

        // A separate advertised address means that a proxy may forward strangers to a loopback port.
        let requires_secret =
            settings.cluster.secret.is_some() || settings.cluster.advertised.is_some() || is_secured(settings);
        let (open, closed) = oneshot::channel();
        let port = (
            open,
            tokio::spawn(port.run(network, cluster.clone(), requires_secret, async { closed.await.unwrap_or(()) })),
        );
        let (ending_sender, ending) = watch::channel(None);
        let shard = local.main.shard.clone();
        let addresses = join_addresses(settings);
        let files = ShardFiles { data: Arc::downgrade(&data), shard, index: engine.index(), wal: engine.wal() };
        tasks.spawn(StaleReadLimit::new(&local, settings).enforce());
        tasks.spawn(async move { local.watch_leader(&addresses, election_timeout).await });
        tasks.spawn(files.maintain(settings.scrub.clone()));
        tasks.spawn(run_background(Arc::clone(&cluster), ending_sender));

        let settings = settings.clone();
        Ok(Self { engine, cluster, settings, transport, services, replicas, supervisor, ending, tasks, port, data })
    }

    pub fn engine(&self) -> &Daybook {
        &self.engine
    }

    /// The data directory. The reference is weak, so that the lock of the directory ends with the member.
    pub fn directory(&self) -> std::sync::Weak<DataDir> {
        Arc::downgrade(&self.data)
    }

    /// This member's access to its shards and to the other members.
    pub fn local(&self) -> Arc<Local> {
        Arc::clone(&self.cluster.local)
    }

    /// The advertised address of the member port, as `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.cluster.local.main.member.address
    }

    /// The transport of the client listeners.
    pub fn transport(&self) -> Transport {
        self.transport.clone()
    }

    /// Asks all members, and counts the voters that are ready. Returns 0 during a change of members.
    pub async fn working_voters(&self) -> usize {
        let status = self.cluster.local.cluster_status().await;
        let working = status.members.iter().filter(|member| member.role.votes() && member.problem.is_none());
        if status.changing { 0 } else { working.count() }
    }

    /// How views reach the other members. Must be called on a runtime.
    pub fn view_fetcher(&self) -> Arc<dyn OtherMembers> {
        Arc::new(ViewFetcher { local: Arc::downgrade(&self.cluster.local), runtime: Handle::current() })
    }

    /// Makes the running views available to backups, to restore points and to other members. Only the first call has an effect.
    pub fn share_views(&self, views: Arc<dyn ViewStates>) {
        if let Some(tier) = &self.cluster.local.main.snapshots.tier {
            tier.share_views(views.clone());
        }
        let _ = self.cluster.local.views.set(views);
    }

    /// Makes the HTTP routes of this member available to the others, and returns those of the leader.
    pub fn share_routes(&self, routes: Routes, access: Access) -> Arc<SharedRoutes> {
        SharedRoutes::new(&self.cluster.local, routes.into_router(), access)
    }

    /// Makes the sinks of this member available to the others, and returns theirs.
    pub fn share_sinks(&self, sinks: Arc<dyn SinkVerifier>) -> RemoteSinks {
        let _ = self.cluster.local.sinks.set(sinks);
        RemoteSinks(Arc::downgrade(&self.cluster.local))
    }

    /// Makes the sources of this member available to the others, and returns a handle to those of the leader. Only a
    /// weak reference is stored, so the caller must keep `sources` alive.
    pub fn share_sources(&self, sources: &Arc<dyn SourceControl>) -> LeaderSources {
        let _ = self.cluster.local.sources.set(Arc::downgrade(sources));
        LeaderSources(Arc::downgrade(&self.cluster.local))
    }

    /// Lets the other members forward queries to this one, and returns the way to forward queries to them.
    pub fn share_queries(&self, server: Arc<dyn QueryServer>) -> OtherQueryServers {
        let _ = self.cluster.local.queries.set(server);
        OtherQueryServers(Arc::downgrade(&self.cluster.local))
    }

    /// The running views of this member, or `None` until [`Self::share_views`] is called.
    pub fn views(&self) -> Option<Arc<dyn ViewStates>> {
        self.cluster.local.views.get().cloned()
    }

    /// The routes below `/cluster`.
    pub fn routes(&self) -> Routes {
        daybook_cluster_api::routes(Arc::clone(&self.cluster))
    }

    /// Calls `bind` with the addresses that the port rules allow, until one is free.
    pub async fn bind<T, F: Future<Output = io::Result<T>>>(
        &self,
        port: Port,
        bind: impl FnMut(SocketAddr) -> F,
    ) -> anyhow::Result<T> {
        port.bind(&self.settings, &self.cluster.local.file.get(), bind).await
    }

    /// Waits until this member has applied all that a leader had committed. Fails if the shard fails before that.
    /// If the primary region is down, a member of another region only returns to its state from before the restart.
    pub async fn catch_up(&self) -> anyhow::Result<()> {
        let local = &self.cluster.local;
        tokio::select! {
            caught_up = self.catch_up_with_leader() => caught_up?,
            () = until_readable(&local.main.shard) => {}
        }
        // The setting `node.role` must agree with the role that the cluster has recorded for this member. That record
        // is in the log, so it is checked only now.
        check_profile(&self.settings, &local.info(), &local.main.shard)
    }

    async fn catch_up_with_leader(&self) -> anyhow::Result<()> {
        let mut status = self.engine.status();
        let status =
            status.wait_for(|status| status.caught_up || (status.failure.is_some() && !needs_log_repair(status))).await;
        let status = status.context("the shard stopped while it was catching up")?.clone();
        require_fsync(&self.settings, self.cluster.local.main.shard.has_data_shards())?;

        let is_replaced = status.members.len() > 1 && self.cluster.local.main.repairs.index_damage().is_some();
        match status.failure {
            // The stored state is damaged, and a snapshot is being pulled to replace it. The member then has to stop,
            // which the caller learns from `must_stop`.
            Some(_) if is_replaced => std::future::pending().await,
            Some(failure) if !status.caught_up => bail!("can't catch up with the leader: {failure}"),
            _ => Ok(self.cluster.local.file.update(|file| {
                file.may_have_lost_writes = false;
                // A removed member deletes its data and joins again only if the setting `cluster.rejoin_id` has changed
                // since it last worked as a member. So the present value is remembered.
                file.rejoin_id.clone_from(&self.settings.cluster.rejoin_id);
            })?),
        }
    }

    /// Records the ports that the client listeners have taken, and reports them to the cluster. `extra_kafka` has the
    /// advertised addresses of `kafka.extra_listeners`.
    pub async fn announce(
        &self,
        kafka: u16,
        http: u16,
        sql: u16,
        extra_kafka: BTreeMap<String, HostPort>,
    ) -> anyhow::Result<()> {
        let local = &self.cluster.local;
        let ports = [(Port::Kafka, kafka), (Port::Http, http), (Port::Sql, sql)];
        local.file.update(|file| file.ports.extend(ports.map(|(port, bound)| (port.name().to_owned(), bound))))?;
        let [kafka, http, sql] = ports.map(|(port, bound)| port.advertised(&self.settings, bound));
        let listeners = Listeners { kafka, http, sql, extra_kafka };
        local.main.shard.describe_node(&listeners);
        local.info.send_modify(|info| info.listeners = Some(listeners));
        let info = local.info();
        let mut applied = local.main.shard.watch_applied();
        let is_registered = |_: &Lsn| local.main.shard.member_infos().get(info.node).is_none_or(|known| *known == info);
        let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, applied.wait_for(is_registered)).await;
        Ok(())
    }

    /// Resolves when the member has to stop. [`Self::close`] returns the reason.
    pub async fn must_stop(&self) {
        if self.ending.clone().wait_for(Option::is_some).await.is_err() {
            std::future::pending().await
        }
    }

    /// Makes other voters the leaders of the shards that this member leads, where one is in sync.
    pub async fn hand_over(&self) {
        // After a promotion, this member must close its listeners at once, because further writes here would be lost.
        if *self.ending.borrow() == Some(Ending::OtherTimeline) {
            return;
        }
        self.replicas.hand_over().await;
        hand_over(&self.cluster.local.main).await;
    }

    /// Stops the engine and the member port, and records the [`Ending`], if any, in the data directory.
    pub async fn close(mut self) -> anyhow::Result<Option<Ending>> {
        self.tasks.shutdown().await;
        self.supervisor.stop().await;
        self.services.stop().await;
        self.engine.close().await;
        drop(self.port.0);
        self.port.1.await?;
        let local = &self.cluster.local;
        let ending = self.ending.borrow().clone();
        let is_synced = local.main.shard.status().borrow().failure.is_none();
        local.file.update(|file| {
            // `unsynced_boot` says that writes were acknowledged before their fsync. After an orderly stop, they are
            // all on disk.
            file.unsynced_boot.take_if(|_| is_synced);
            file.removed |= ending == Some(Ending::Removed);
            let last = local.main.shard.applied();
            match &mut file.timeline_change {
                // This member has missed a promotion. The next start keeps its views only if they contain no lost
                // entry, so it needs the last applied one. Until a member has caught up, its views can be ahead of its
                // log.
                Some(TimelineChange::Fenced { applied, .. }) => {
                    *applied = local.main.shard.status().borrow().caught_up.then_some(last)
                }
                Some(TimelineChange::Promoting(plan)) => plan.lsn = plan.lsn.max(last),
                _ => {}
            }
            if let Some(Ending::DifferentState(majority)) = &ending {
                file.replace_state_from = majority.clone();
                file.replace_state_at = local.main.shard.applied().0;
            }
        })?;
        // A snapshot was pulled, but another leader may have sent the log meanwhile, so it can be older than the state.
        // It is then installed only to replace a damaged state, and only if the WAL still has the entries after it.
        if let Some(Ending::Snapshot(lsn)) = ending
            && local.file.get().timeline_change.is_none()
            && (lsn > local.main.shard.applied()
                || (local.main.has_pulled_for_repair() && lsn >= self.data.purged_lsn(SHARD)?))
        {
            // The sender may not have removed the deleted events from its files yet, so the last scavenge must run
            // again.
            local.file.update(|file| file.scavenged = 0)?;
            self.data.accept_snapshot(SHARD)?;
        }
        Ok(ending)
    }
}

/// The value for `--join`, `SECRET@HOST:PORT`, from the data directory of a running or stopped member.
pub fn join_token(directory: &Path) -> anyhow::Result<String> {
    let remembered = MemberFile::read(directory, MEMBER_FILE)?.get();
    let secret = remembered.secret.with_context(|| {
        format!(
            "no server has run in {}; run this on a member, with the --data or --config of its server",
            directory.display()
        )
    })?;
    Ok(format!("{secret}@{}", remembered.address))
}

fn start_services(settings: &Settings, local: &Arc<Local>) -> (Services, Arc<Cluster>) {
    let main = &local.main;
    let mut services = Services::new(main.shard.clone());
    if let Some(tier) = main.snapshots.tier.clone() {
        services.add_local(|shard, stop| {
            tier.run(shard.clone(), shard, main.control.clone(), main.wal.clone(), main.pins.clone(), stop)
        });
    }
    // The members regularly compare hashes of their state, to find one whose state differs.
    services.add(DigestService { interval: Duration::from_millis(settings.cluster.compare_interval_ms) });

    let replace_after = Duration::from_millis(settings.cluster.replace_after_ms);
    let job_timeout = Duration::from_millis(settings.cluster.job_timeout_ms);
    // This decides which members hold the replicas of each data shard.
    services.add(BalanceService { replace_after, job_timeout });
    let leader = services.add(MembershipService {
        member: main.member.clone(),
        info: local.info.subscribe(),
        file: Arc::clone(&local.file),
        control: main.control.clone(),
        replace_after,
    });
    (services, Arc::new(Cluster { local: Arc::clone(local), leader }))
}

/// Refuses to run without fsync in a cluster with data shards, because a crash could remove entries that another log
/// refers to. A *serving* member is exempt: it has only the log of shard 0, and never votes.
fn require_fsync(settings: &Settings, has_data_shards: bool) -> anyhow::Result<()> {
    if has_data_shards && settings.node.role != NodeRole::Serving && settings.wal.sync != WalSync::Always {
        bail!(r#"this cluster has data shards, whose logs refer to each other; set wal.sync = "always""#);
    }
    Ok(())
}

/// Runs the tasks of a member until one of them gives a reason to stop. The others normally never return.
async fn run_background(cluster: Arc<Cluster>, ending: watch::Sender<Option<Ending>>) {
    // The read-only server of `daybook restore --follow` gets its entries from the bucket. It has no leader with which
    // it could register, and never gets an `Ending`.
    if cluster.local.main.shard.follows_bucket() {
        tokio::join!(scavenge_when_requested(&cluster.local), cluster.local.maintain_secret_keys());
        return;
    }

    ending.send_replace(tokio::select! {
        refusal = cluster.register_until_refused() => Some(match refusal {
            // Another running process has the identity of this member.
            ChangeError::Duplicate => Ending::Duplicate,
            _ => Ending::Removed,
        }),
        ending = maintain_files(&cluster.local.main) => ending,
        () = cluster.local.until_timeline_changes() => Some(Ending::OtherTimeline),
        () = cluster.local.remember_peers() => None,
        () = cluster.local.note_first_readiness() => None,
        () = cluster.local.maintain_secret_keys() => None,
        () = cluster.local.report_metrics() => None,
        () = cluster.local.exchange_reports() => None,
        () = scavenge_when_requested(&cluster.local) => None,
    });
}

async fn scavenge_when_requested(local: &Local) {
    let remember = |request: Lsn| {
        if let Err(error) = local.file.update(|file| file.scavenged = request.0) {
            tracing::warn!(%error, "the scavenge will be repeated after a restart");
        }
    };
    local.store.scavenge_when_requested(Lsn(local.file.get().scavenged), remember).await;
}

/// Whether the settings restrict clients. A node that joins receives all data, so it is then restricted too.
fn is_secured(Settings { security, tls, issuers, oidc, .. }: &Settings) -> bool {
    security.jwks.is_some()
        || !issuers.is_empty()
        || oidc.issuer.is_some()
        || security.administrators.is_some()
        || security.admin_password.is_some()
        || security.admin_password_file.is_some()
        || tls.require_client_certificate
}
