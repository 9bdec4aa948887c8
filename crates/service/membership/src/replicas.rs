//! Moves the replicas of one data shard to the members that its *plan* in shard 0 names.
//!
//! A *data shard* is a Raft group with the records of some partitions. Shard 0, the main log, has a `ShardInfo` for it:
//! the `wanted` replicas with the preferred leader first, the `leaving` ones of earlier plans, the `generation` that
//! counts the plans, and the last `report` of its leader. *Standbys* are further replicas without votes in another
//! region. Each new replica has a new *incarnation*, so that it is not mistaken for an earlier one on its member.
//!
//! Each member creates its replica when it is in the plan, and deletes it when a plan without it is completed. The
//! leader of the data shard adds the new replicas as learners, gives them their votes, removes the others, and reports
//! the plan as completed.
//!
//! Invariants:
//! - A leader changes nothing until shard 0 has recorded its term. It then knows every plan that an earlier leader has
//!   completed, and no earlier leader can complete another.
//! - A plan is reported as completed only when its voters are committed. Until then, no replica is deleted.
//! - A replica gets its vote only when it is in sync.
//!
//! A *member* is a node of the cluster, but a `MemberId` is a node with an incarnation, and here names one replica. So
//! `status.members` are the replicas in the shard's Raft group, and `main.members()` are the members of the cluster. A
//! replica is *in sync* if it answers its leader, and has all that was applied two election timeouts ago.
//!
//! A shard *is formed* once any of its plans was completed. Until then it holds no data, and a new plan founds its Raft
//! group again. An *abandoned* shard was given up as lost, and has no replicas and no partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use daybook_command::{Member, MemberId, MemberStatus, PlanShard, ReportShard, Role, ShardStatus};
use daybook_handle::{Service, ShardHandle, ShardInfo, StopSignal};
use daybook_shard::ShardControl;
use daybook_types::{NodeId, NodeRole, ShardId};
use tokio::time::{Instant, sleep};

use crate::change::ChangeError;
use crate::choose_voters::voters;

const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The preferred leader takes over when it has been ready for this long.
const READY_TIME_MIN: Duration = Duration::from_secs(3);
/// The pause after a failed handover, because each attempt delays writes.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// A replica avoids leading when its member has had no leader of shard 0 for this long.
const WITHOUT_MAIN_MAX: Duration = Duration::from_secs(3);
const CONTACT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs on the leader of a data shard.
#[derive(Clone)]
pub struct ReplicaService {
    pub main: ShardHandle,
    /// Changes the members and the leader of the data shard.
    pub control: ShardControl,
}

/// What a member does about one data shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Changes nothing, whether or not it has a replica.
    Keep,
    /// Stores `id`, and then starts an empty replica. With `founds`, it begins the Raft group of a new shard.
    Start {
        id: MemberId,
        founds: bool,
    },
    Delete,
    /// It is a voter without files, and calls [`ask_for_new_copy`].
    AskForCopy,
}

/// The service in one term.
struct DataLeader {
    main: ShardHandle,
    control: ShardControl,
    replica: ShardHandle,
    /// Since when each replica has been able to lead.
    ready_since: BTreeMap<MemberId, Instant>,
    hand_over_at: Instant,
}

/// Compares the `stored` replica of `node` with the plan. Act on the result only if `info` was read after a read barrier,
/// or if [`needs_current_plan`] is false.
pub fn replica_action(info: &ShardInfo, node: NodeId, stored: Option<MemberId>) -> ReplicaAction {
    let wanted = info.wanted.iter().position(|id| id.node == node);
    // A voter without files has lost its vote, and must wait for a new incarnation.
    let is_voter = info.report.as_ref().is_some_and(|report| report.voters.contains(&node));

    match (stored, wanted) {
        (Some(stored), _) if info.replica_on(node) != Some(stored) => ReplicaAction::Delete,
        (None, None) => {
            standby_on(info, node).map_or(ReplicaAction::Keep, |id| ReplicaAction::Start { id, founds: false })
        }
        (None, Some(at)) if !is_voter => {
            ReplicaAction::Start { id: info.wanted[at], founds: at == 0 && !info.is_formed && info.report.is_none() }
        }
        (None, Some(_)) if works_without(info, node) => ReplicaAction::AskForCopy,
        _ => ReplicaAction::Keep,
    }
}

/// Whether [`replica_action`] needs a read barrier, which makes this member's copy of shard 0 current. The answer is no
/// only for a standby whose planned replica is newer than the `stored` one, or that has none stored (`None` sorts
/// first).
///
/// A standby applies an entry of shard 0 only when its own replicas have the records to which that entry refers.
/// Without the planned replica, it could therefore wait forever for the barrier. Acting on an old plan is safe for it,
/// because the new replica has no vote, and replaces only an older incarnation.
pub fn needs_current_plan(info: &ShardInfo, node: NodeId, stored: Option<MemberId>) -> bool {
    standby_on(info, node) <= stored
}

fn standby_on(info: &ShardInfo, node: NodeId) -> Option<MemberId> {
    info.standbys.iter().copied().find(|id| id.node == node)
}

/// Takes the replica of `node`, which has no files, out of the plan. The shard then grows again, with a new incarnation.
///
/// This cannot lose data: only an elected leader carries out a plan, and no replica is deleted before that.
pub async fn ask_for_new_copy(main: &ShardHandle, shard: ShardId, node: NodeId) -> Result<(), ChangeError> {
    let map = main.shard_map().borrow().clone();
    let is_due = |info: &&ShardInfo| replica_action(info, node, None) == ReplicaAction::AskForCopy;
    let Some(info) = map.shards.get(&shard).filter(is_due) else { return Ok(()) };

    let nodes = info.wanted.iter().map(|replica| replica.node).filter(|other| *other != node).collect();
    let plan = PlanShard { shard, generation: info.generation, nodes };
    main.propose(plan).await?.map_err(|refusal| ChangeError::Retry(refusal.to_string()))?;
    tracing::warn!(shard = shard.0, "this member has lost the files of a replica, and has asked for a new copy");
    Ok(())
}

/// Whether the shard has data, and a leader has reported a majority in sync that does not include `node`. Only then may
/// `node` give up its place in the plan.
fn works_without(info: &ShardInfo, node: NodeId) -> bool {
    let works =
        |report: &ReportShard| !report.in_sync.contains(&node) && 2 * report.in_sync.len() > report.voters.len();
    info.is_formed && info.wanted.len() > 1 && info.report.as_ref().is_some_and(works)
}

/// Whether the shard's latest plan is still to be completed.
pub fn is_moving(info: &ShardInfo) -> bool {
    !info.is_abandoned && info.report.as_ref().is_none_or(|report| report.completed != info.generation)
}

/// Marks a replica as unfit to lead while its member has no contact with the leader of shard 0, because it could not
/// answer any producer then. Never returns.
pub async fn avoid_leading_without_main(main: ShardHandle, control: ShardControl) {
    let mut contact_at: Option<Instant> = None;
    loop {
        let has_failed = main.status().borrow().failure.is_some();
        if main.leader().is_some() && !has_failed {
            contact_at = Some(Instant::now());
        }

        let is_unfit = contact_at.is_none_or(|at| at.elapsed() >= WITHOUT_MAIN_MAX);
        control.set_unfit_to_lead("this member has no contact with the leader of shard 0", is_unfit);
        sleep(CONTACT_CHECK_INTERVAL).await;
    }
}

/// The replicas that the shard may still need as voters.
pub(crate) fn replicas(info: &ShardInfo) -> impl Iterator<Item = MemberId> {
    info.wanted.iter().chain(&info.leaving).copied()
}

impl Service for ReplicaService {
    const NAME: &'static str = "replicas";
    type Api = ();

    fn start(&self, replica: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        let Self { main, control } = self.clone();
        let leader = DataLeader { main, control, replica, ready_since: BTreeMap::new(), hand_over_at: Instant::now() };
        ((), stop.cancel(leader.run()))
    }
}

impl DataLeader {
    async fn run(mut self) {
        loop {
            if let Err(error) = self.step().await {
                tracing::debug!(shard = self.replica.id().0, %error, "cannot change the replicas yet");
            }
            sleep(STEP_INTERVAL).await;
        }
    }

    /// Takes the next step of the plan. `self.replica` is this member's replica of the data shard, and `status` is its
    /// Raft state. The steps are: report that state to shard 0, add learners, change the voters, remove former
    /// replicas, report the plan as completed, and hand over to the preferred leader.
    async fn step(&mut self) -> Result<(), ChangeError> {
        let map = self.main.shard_map().borrow().clone();
        let status = self.replica.status().borrow().clone();
        let leads = |info: &&ShardInfo| status.leadership.is_some() && replicas(info).any(|id| id == status.member);
        let Some(info) = map.shards.get(&self.replica.id()).filter(leads) else { return Ok(()) };

        self.note_ready(&status);
        let report = self.describe(&status, info);
        if info.report.as_ref() != Some(&report) {
            return self.report(report).await;
        }

        self.add_learners(&status, info).await?;
        let is_prepared = |id: &MemberId| {
            status.members.iter().any(|member| member.id == *id && (member.in_sync || member.role == Role::Voter))
        };
        if !info.wanted.iter().all(is_prepared) {
            return Ok(());
        }

        // A leader that leaves keeps its vote until it has handed over.
        let wanted: BTreeSet<_> = info.wanted.iter().copied().chain([status.member]).collect();
        if voters(&status.members) != wanted {
            return Ok(self.control.set_voters(wanted).await?);
        }

        let roles = self.main.member_roles();
        let stays = |id: &MemberId| {
            let becomes_standby = info.leaving.contains(id) && roles.role(id.node) == NodeRole::Standby;
            wanted.contains(id) || info.standbys.contains(id) || becomes_standby
        };
        if let Some(former) = status.members.iter().find(|member| !stays(&member.id)) {
            return Ok(self.control.remove(former.id).await?);
        }

        if is_moving(info) && info.wanted.contains(&status.member) {
            // The status also shows voters that are not committed. This call waits until they are.
            self.control.set_voters(wanted).await?;
            return self.report(ReportShard { completed: info.generation, ..report }).await;
        }
        self.hand_over(status.member, info).await
    }

    fn note_ready(&mut self, status: &ShardStatus) {
        let hosts = self.main.members_with_health();
        let before = std::mem::take(&mut self.ready_since);
        for replica in status.members.iter().filter(|replica| replica.in_sync) {
            if hosts.iter().any(|host| host.id.node == replica.id.node && host.in_sync) {
                self.ready_since.insert(replica.id, before.get(&replica.id).copied().unwrap_or_else(Instant::now));
            }
        }
    }

    fn describe(&self, status: &ShardStatus, info: &ShardInfo) -> ReportShard {
        let voters = || status.members.iter().filter(|member| member.role == Role::Voter);
        let is_in_sync = |voter: &&MemberStatus| voter.in_sync || voter.id == status.member;
        ReportShard {
            shard: self.replica.id(),
            term: status.term,
            leader: status.member,
            voters: voters().map(|voter| voter.id.node).collect(),
            in_sync: voters().filter(is_in_sync).map(|voter| voter.id.node).collect(),
            completed: info.report.as_ref().map_or(0, |report| report.completed),
        }
    }

    async fn report(&self, report: ReportShard) -> Result<(), ChangeError> {
        self.main.propose(report).await?.map_err(|refusal| ChangeError::Retry(refusal.to_string()))
    }

    /// Adds the planned replicas and standbys that the Raft group does not have yet. Also copies changed addresses from
    /// shard 0, unless the leader is the only replica of the group.
    async fn add_learners(&self, status: &ShardStatus, info: &ShardInfo) -> Result<(), ChangeError> {
        let mut must_purge = info.is_formed;
        for host in self.main.members() {
            let mut planned = info.wanted.iter().chain(&info.standbys).copied();
            let Some(id) = planned.find(|id| id.node == host.id.node) else { continue };
            let known = status.members.iter().find(|member| member.id == id);
            if known.is_some_and(|known| known.address == host.address || status.members.len() == 1) {
                continue;
            }

            // Purging the log forces a new replica to copy a snapshot. That is wanted, because only snapshots are sent
            // at a limited rate. The log is not purged for a new standby, because that would also affect the other
            // standbys.
            if known.is_none()
                && info.wanted.contains(&id)
                && std::mem::take(&mut must_purge)
                && let Err(error) = self.control.purge_log().await
            {
                tracing::info!(shard = self.replica.id().0, %error, "a new replica may receive the log at full speed");
            }
            self.control.add_learner(Member { id, address: host.address }).await?;
        }
        Ok(())
    }

    /// Passes the leadership to the preferred leader once that has been ready for a while. A leader that is not in the
    /// plan hands over at once, to any planned replica that is ready.
    async fn hand_over(&mut self, own: MemberId, info: &ShardInfo) -> Result<(), ChangeError> {
        let is_leaving = !info.wanted.contains(&own);
        let (candidates, ready_for) =
            if is_leaving { (info.wanted.len(), Duration::ZERO) } else { (1, READY_TIME_MIN) };
        let is_ready = |id: &MemberId| self.ready_since.get(id).is_some_and(|since| since.elapsed() >= ready_for);
        let successor = info.wanted.iter().copied().take(candidates).find(is_ready);
        if successor.is_none_or(|successor| successor == own) || Instant::now() < self.hand_over_at {
            return Ok(());
        }

        // Batches that this shard has stored (*staged*) still wait for their offsets from shard 0. Their producers get
        // the answers first, so that they need not send them again.
        let stager = self.main.stager(self.replica.id());
        let _paused = match &stager {
            Ok(stager) => Some(stager.pause().await),
            Err(_) => None,
        };

        self.hand_over_at = Instant::now() + HAND_OVER_PAUSE;
        match self.control.transfer_leadership(successor).await {
            Err(_) if is_leaving => Ok(self.control.transfer_leadership(None).await?),
            result => Ok(result?),
        }
    }
}
