//! The first step of a start: locks and opens the data directory, and binds the port for the other members.
//!
//! A directory that has data already has its identity. An empty one needs a node id and a cluster id, so the node joins
//! a cluster or founds one, as the settings say. The start is refused if that could do harm, for example if the node
//! was removed, or if its bucket already has a cluster.
//!
//! `Remembered` is the content of the *member file*, `member.toml`, which has what a node must know before it can read
//! its log. `in_cluster` is set once the node has joined another or was joined. A directory `is_new` while it has no
//! identity. With `cluster.bootstrap`, empty nodes ask each other and decide which of them founds the cluster.

use anyhow::{Context, bail, ensure};
use daybook::{DataDir, DataDirLock, Identity, MEMBER_FILE, SHARD};
use daybook_cluster_api::peer::{Credentials, Network, PeerPort, Secret};
use daybook_cluster_api::{FirstStart, Joined, bootstrap, join};
use daybook_command::MemberId;
use daybook_listen::Transport;
use daybook_membership::{MemberFile, Remembered, boot_id};
use daybook_settings::{Settings, WalSync};
use daybook_shard::Storage;
use daybook_types::NodeRole;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::member::own_info::own_info;
use crate::member::ports::Port;
use crate::member::stopped_member::credentials_without_identity;
use crate::member::tier::tier_options;

pub(super) async fn open_directory(
    settings: &Settings,
    transport: &Transport,
    expects_members: bool,
) -> anyhow::Result<(DataDir, MemberFile, PeerPort)> {
    let path = settings.data.clone();
    let token = settings.cluster.join.as_ref();
    let lock = spawn_blocking(move || DataDirLock::acquire(&path)).await??;
    let file = MemberFile::read(&settings.data, MEMBER_FILE)?;
    // What this node has remembered from its earlier runs.
    let before = file.get();
    let shown = settings.data.display();
    let secret = settings.cluster.secret.as_ref().map(|secret| secret.0.clone());
    if before.recovering {
        bail!("the recovery of {shown} has not ended; repeat `daybook cluster recover --accept-loss`");
    }
    if before.removed {
        bail!(
            "the node in {shown} was removed from its cluster; to add this machine again, use --join with an empty directory"
        );
    }
    // A member that has lost its vote could vote twice in one term. The vote is in the WAL, and has a copy in the
    // *witness* file. Only a member that has served clients, and so has recorded a Kafka port, can have voted.
    let wal = Storage::wal_dir(&settings.data.join(Storage::shard_dir(SHARD)));
    let has_wal = wal.read_dir().is_ok_and(|mut files| files.next().is_some());
    let has_witness = settings.data.join(Storage::witness_path(&Storage::shard_dir(SHARD))).exists();
    if before.in_cluster && before.ports.contains_key(Port::Kafka.name()) && !has_wal && !has_witness {
        bail!(
            "{} is missing or empty, so this member has lost its log and its vote; delete all of {shown} and use --join",
            wal.display()
        );
    }

    // With `cluster.bootstrap`, all nodes have the same `cluster.join`. A restored directory has data but has not run
    // yet, so it has no address. It must not be refused below, because it is the node that the empty ones join.
    let founds_cluster = settings.cluster.bootstrap && before.address.is_empty();
    let (data, port) = match token {
        Some(token) if lock.is_new() => {
            let secret = secret.or(token.secret.as_ref().map(|secret| secret.0.clone()));
            let remembered =
                Remembered { in_cluster: true, secret, rejoin_id: settings.cluster.rejoin_id.clone(), ..before };
            let credentials = credentials_without_identity(settings, &remembered, transport);
            let start = first_start(settings, transport, &remembered, &credentials).await?;
            if start == FirstStart::Found {
                check_may_found(settings).await?;
            }
            let port = bind_member_port(settings, transport, &file, remembered).await?;

            if let FirstStart::Join(addresses) = start {
                let info = own_info(settings, MemberId::default());
                let Joined { node_id, incarnation, cluster_id } =
                    join(addresses, SHARD, &file, info, &credentials).await?;
                lock.initialize(&Identity { node_id, incarnation, cluster_id })?;
            }
            (lock.open(settings.node.id)?, port)
        }
        Some(_) if !before.in_cluster && !founds_cluster => bail!(
            "{shown} holds the data of a single node, which cannot be merged into a cluster; to keep the data, start \
             this node without --join and let the others join it; otherwise use --join with an empty directory"
        ),
        None if lock.is_new() && before.in_cluster => {
            bail!(
                "{shown} belongs to a node that has not finished joining; start it with --join, or delete the directory"
            )
        }
        _ => {
            if lock.is_new() {
                check_may_found(settings).await?;
            }
            let data = lock.open(settings.node.id)?;
            let of_token = token.and_then(|token| Some(token.secret.as_ref()?.0.clone()));
            let secret = secret.or(before.secret.clone()).or(of_token).or_else(|| Some(Secret::generate().0));
            let in_cluster = before.in_cluster || expects_members || token.is_some();
            let remembered = Remembered { in_cluster, secret, ..before };
            (data, bind_member_port(settings, transport, &file, remembered).await?)
        }
    };
    Ok((data, file, port))
}

async fn first_start(
    settings: &Settings,
    transport: &Transport,
    remembered: &Remembered,
    credentials: &Credentials,
) -> anyhow::Result<FirstStart> {
    if !settings.cluster.bootstrap {
        return Ok(FirstStart::Join(join_addresses(settings)));
    }

    let port = Port::Cluster.bind(settings, remembered, |address| PeerPort::bind(address, transport.clone())).await?;
    Ok(bootstrap(port, Network::new(credentials.clone(), SHARD, Handle::current()), join_addresses(settings)).await)
}

/// Fails if this node has a role without a vote, or if its bucket has a cluster.
///
/// After the loss of all disks, the nodes look as they did on the first day. Only the bucket shows that clients expect
/// data here, so a bucket that does not answer also prevents the founding.
async fn check_may_found(settings: &Settings) -> anyhow::Result<()> {
    let role = settings.node.role;
    ensure!(
        role == NodeRole::Voter,
        r#"a node with node.role = "{role}" cannot start a new cluster; use --join with the address of a running member"#
    );

    let Some(url) = &settings.tier.url else { return Ok(()) };
    let shown = settings.data.display();
    let options = tier_options(&settings.tier);
    let clusters = spawn_blocking(move || daybook_tier::stored_clusters(&options)).await?.with_context(|| {
        format!("{shown} is empty, and a new cluster begins only if {url} has none; check the settings in [tier]")
    })?;
    ensure!(
        clusters.is_empty(),
        "{shown} is empty, but {url} has the data of the cluster {}; if that cluster runs, join it with --join; if it is \
         lost, run `daybook restore {url}` on one node; to begin without data, choose another prefix in tier.url",
        clusters.join(", ")
    );
    Ok(())
}

pub(super) fn join_addresses(settings: &Settings) -> Vec<String> {
    settings.cluster.join.iter().flat_map(|token| &token.addresses).map(ToString::to_string).collect()
}

/// Binds the port, then stores `remembered` together with the facts of this start.
async fn bind_member_port(
    settings: &Settings,
    transport: &Transport,
    file: &MemberFile,
    mut remembered: Remembered,
) -> anyhow::Result<PeerPort> {
    let port = Port::Cluster.bind(settings, &remembered, |address| PeerPort::bind(address, transport.clone())).await?;
    let bound = port.local_addr().port();
    remembered.address = Port::Cluster.advertised(settings, bound).to_string();
    remembered.ports.insert(Port::Cluster.name().to_owned(), bound);
    if settings.cluster.join.is_some() {
        remembered.joined_at = join_addresses(settings);
    }
    remembered.note_start(boot_id(), settings.wal.sync == WalSync::Always);
    file.update(|file| *file = remembered)?;
    Ok(port)
}
