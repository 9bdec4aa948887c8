//! Lets a member talk to the others before it opens its log, in a cluster with several regions.
//!
//! While this member was down, a standby may have been promoted. If its region simply started again, it could elect a
//! leader and accept writes that are certain to be lost. So it first asks the others, without being able to vote. If it
//! has missed a promotion, it pulls a snapshot of the new history.
//!
//! In a *promotion*, a *standby* (a member in a second region) takes over after the primary region has failed, and the
//! writes that it had not received are lost. The new history is a *timeline*. The member file (`Remembered`) lists the
//! `standbys`, which could be promoted without this member, and records in `timeline_change` that a move to another
//! timeline has begun.

use daybook::{DataDir, MEMBER_FILE, SHARD};
use daybook_cluster_api::peer::{Credentials, PeerPort, Secret};
use daybook_cluster_api::{Later, find_later_timeline};
use daybook_command::{Member, MemberId};
use daybook_listen::Transport;
use daybook_membership::{MemberFile, Remembered};
use daybook_settings::Settings;
use daybook_tier::Tier;
use daybook_types::{Lsn, NodeId};
use tokio::task::JoinSet;

use crate::member::ports::Port;
use crate::member::tier::{snapshot_target, tier_directory, tier_options};
use crate::member::transports::Transports;

/// The files and settings of a member whose engine is not running. It holds the lock of the data directory.
pub struct StoppedMember {
    pub data: DataDir,
    pub file: MemberFile,
    pub settings: Settings,
}

impl StoppedMember {
    /// Opens the data directory to check for a promotion before the start. Returns `None` if no promotion can concern
    /// this node. Blocks the thread.
    pub fn open(settings: Settings) -> anyhow::Result<Option<Self>> {
        let is_concerned = |known: Remembered| {
            let may_be_replaced = !known.standbys.is_empty() || known.timeline_change.is_some();
            may_be_replaced && !known.recovering && !known.removed
        };
        // The ordinary start reports a file that cannot be read.
        if !MemberFile::read(&settings.data, MEMBER_FILE).is_ok_and(|file| is_concerned(file.get())) {
            return Ok(None);
        }

        let data = DataDir::open_existing(&settings.data)?;
        let file = MemberFile::read(&settings.data, MEMBER_FILE)?;
        Ok(Some(Self { data, file, settings }))
    }

    /// Waits until this member may start, or has found a member whose timeline it must follow.
    pub async fn find_later_timeline(&self) -> anyhow::Result<Option<Later>> {
        let cluster = &self.settings.cluster;
        let mut known = self.file.get();
        known.joined_at.extend(cluster.join.iter().flat_map(|token| &token.addresses).map(ToString::to_string));
        if cluster.start_without_standbys {
            known.standbys.clear();
        }

        let mut tasks = JoinSet::new();
        let transport = Transports::load(&self.settings, &mut tasks)?.members;
        let port =
            Port::Cluster.bind(&self.settings, &known, |address| PeerPort::bind(address, transport.clone())).await?;
        known.address = Port::Cluster.advertised(&self.settings, port.local_addr().port()).to_string();
        Ok(find_later_timeline(port, &credentials_of(&self.settings, &self.data, &known, &transport), &known).await)
    }

    /// Tries once to pull a snapshot of shard 0 from `later`, and returns whether it is complete. Equal files are reused.
    pub async fn pull_snapshot(&self, later: &Later) -> anyhow::Result<bool> {
        let tier = Tier::open(&tier_options(&self.settings.tier), &tier_directory(&self.data, SHARD))?;
        let target = snapshot_target(&self.data, SHARD, tier);
        Ok(target.pull_from_any(std::slice::from_ref(&later.address), Lsn(0), &later.credentials).await.is_some())
    }
}

/// What the member in `data` presents to the others.
pub(crate) fn credentials_of(
    settings: &Settings,
    data: &DataDir,
    remembered: &Remembered,
    transport: &Transport,
) -> Credentials {
    let id = MemberId { node: NodeId(data.node_id), incarnation: data.incarnation };
    Credentials {
        member: Some(Member { id, address: remembered.address.as_str().into() }),
        cluster_id: data.cluster_id.clone(),
        promotions: remembered.promotions.iter().map(|id| id.0).collect(),
        ..credentials_without_identity(settings, remembered, transport)
    }
}

/// What a node presents before it has joined.
pub(crate) fn credentials_without_identity(
    settings: &Settings,
    remembered: &Remembered,
    transport: &Transport,
) -> Credentials {
    let cluster = &settings.cluster;
    let configured = cluster.secret.as_ref().map(|secret| secret.0.clone());
    Credentials {
        process: rand::random(),
        secret: configured.or(remembered.secret.clone()).map(Secret),
        previous_secret: cluster.previous_secret.as_ref().map(|secret| Secret(secret.0.clone())),
        tls: transport.tls.clone(),
        ..Credentials::default()
    }
}
