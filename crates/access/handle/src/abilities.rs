//! Which members can reach the bucket, and can run each source and sink.
//!
//! Suppose that a sink fails on the leader. If only the leader lacks a route to the target, the sink must move. If the
//! target is down, a move would not help. The failure alone does not show the difference. So while some work fails, the
//! members repeat the same check of it, and report the result.
//!
//! Invariant: work leaves a member only after its checks have failed while those of another member had succeeded.
//!
//! The last methods extend `ShardHandle` (`handle.rs`), this member's access to the replicated log. The results do not
//! go through that log. They are kept in memory, in `log.own_abilities`, and reach the other members in the status
//! reports that all members exchange. A *serving* member runs queries and sinks, but never leads.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use daybook_command::DefinitionId;
use daybook_types::{NodeId, NodeRole};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::{ShardClient, ShardHandle};

/// A check that takes longer has failed.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);
/// One failure could be the beginning of an outage that the other member has not noticed yet.
const LONE_FAILURES_MIN: u32 = 2;

/// What a member may be unable to do although its log works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Work {
    pub kind: WorkKind,
    /// `None` for the bucket.
    pub definition: Option<DefinitionId>,
}

/// The numbers are sent between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WorkKind {
    Bucket = 0,
    Source = 1,
    Sink = 2,
}

/// The result of a member's last checks of some work. There is none while that work succeeds. The numbers are sent
/// between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ability {
    Able = 0,
    /// The work fails, and the cause may be the same for all members.
    Unable = 1,
    /// Its checks have failed while another member was able. The work avoids this member until a check succeeds.
    Avoided = 2,
}

/// For each work that is being checked, the results of the members.
pub type Abilities = BTreeMap<Work, BTreeMap<NodeId, Ability>>;

/// One work as this member sees it.
pub struct WorkCheck {
    pub work: Work,
    /// For the server's log.
    pub name: String,
    /// Whether the work itself is known to fail now.
    pub is_failing: bool,
    /// Runs only if a result is needed. It must not disturb the member that does the work. The error is for the log.
    pub check: Pin<Box<dyn Future<Output = Result<(), String>> + Send>>,
}

/// Runs this member's checks for one kind of work.
#[derive(Debug)]
pub struct AbilityChecks {
    kind: WorkKind,
    /// How many checks in succession have failed while another member was able.
    lone_failures: BTreeMap<Work, u32>,
}

impl Work {
    pub const BUCKET: Self = Self { kind: WorkKind::Bucket, definition: None };

    pub fn source(id: DefinitionId) -> Self {
        Self { kind: WorkKind::Source, definition: Some(id) }
    }

    pub fn sink(id: DefinitionId) -> Self {
        Self { kind: WorkKind::Sink, definition: Some(id) }
    }
}

impl WorkKind {
    pub const ALL: [Self; 3] = [Self::Bucket, Self::Source, Self::Sink];

    /// Whether only the leader does this work, so that it moves with the leadership. A sink has a lease instead.
    pub fn is_for_leader(self) -> bool {
        self != Self::Sink
    }

    /// Whether a member with `role` can be given this work.
    pub fn is_possible_for(self, role: NodeRole) -> bool {
        role == NodeRole::Voter || (role == NodeRole::Serving && !self.is_for_leader())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Bucket => "bucket",
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }

    /// What a member can or cannot do, for `count` works. It has no names, which the reader may lack the right to see.
    pub fn describe(self, count: usize) -> String {
        match self {
            Self::Bucket => "write to the bucket".to_owned(),
            Self::Source => format!("run {count} of the sources"),
            Self::Sink => format!("run {count} of the sinks"),
        }
    }
}

impl Ability {
    pub const ALL: [Self; 3] = [Self::Able, Self::Unable, Self::Avoided];
}

impl AbilityChecks {
    /// The pause between two calls of [`Self::run`].
    pub const INTERVAL: Duration = Duration::from_secs(5);

    pub fn new(kind: WorkKind) -> Self {
        Self { kind, lone_failures: BTreeMap::new() }
    }

    /// Runs those of `checks` that are needed, and reports their results. `checks` must have all work of this kind.
    pub async fn run(&mut self, shard: &ShardClient, checks: Vec<WorkCheck>) {
        let own = shard.node();
        let roles = shard.member_roles();
        // Read before the checks, so that a failure counts only against a success that has preceded it.
        let known = shard.abilities();
        let of = |work: Work| known.get(&work).into_iter().flatten().map(|(node, ability)| (*node, *ability));

        let mut running = JoinSet::new();
        for WorkCheck { work, name, is_failing, check } in checks {
            // This member's own `Unable` does not count, because it would keep itself valid.
            let is_asked = of(work)
                .any(|(node, ability)| ability == Ability::Avoided || (ability == Ability::Unable && node != own));
            if is_failing || is_asked {
                running.spawn(async move { (work, name, is_failing, timeout(CHECK_TIME_MAX, check).await) });
            }
        }

        let earlier_failures = std::mem::take(&mut self.lone_failures);
        let mut results = BTreeMap::new();
        while let Some(joined) = running.join_next().await {
            let Ok((work, name, is_failing, checked)) = joined else { continue };
            let was_avoided = of(work).any(|reported| reported == (own, Ability::Avoided));
            let Err(cause) = checked.unwrap_or_else(|_| Err(format!("no answer for {CHECK_TIME_MAX:?}"))) else {
                if was_avoided {
                    tracing::info!(work = work.kind.name(), name, "this member can do the work again");
                }
                results.insert(work, Ability::Able);
                continue;
            };

            // This member's check has failed. If it also fails on all others, the cause is probably outside the
            // cluster, and the count begins again.
            let could_take_over = |node| node != own && work.kind.is_possible_for(roles.role(node));
            let is_alone = of(work).any(|(node, ability)| ability == Ability::Able && could_take_over(node));
            let failures =
                if is_alone { earlier_failures.get(&work).map_or(1, |count| count.saturating_add(1)) } else { 0 };
            self.lone_failures.insert(work, failures);

            if was_avoided {
                results.insert(work, Ability::Avoided);
            } else if failures >= LONE_FAILURES_MIN {
                tracing::error!(
                    work = work.kind.name(),
                    name,
                    cause,
                    "this member cannot do work that another member can do"
                );
                results.insert(work, Ability::Avoided);
            } else if is_failing {
                results.insert(work, Ability::Unable);
            }
        }
        shard.report_abilities(self.kind, results);
    }
}

impl ShardHandle {
    /// What this member and the others that are in sync have last reported. Normally it is empty.
    pub fn abilities(&self) -> Abilities {
        let own = self.node();
        let reports = self.member_reports();
        let others = reports.iter().filter(|(node, report)| **node != own && report.in_sync && !report.is_disconnected);

        let mut all = Abilities::new();
        for (node, abilities) in
            others.map(|(node, report)| (*node, &report.abilities)).chain([(own, &self.own_abilities())])
        {
            for (work, ability) in abilities {
                all.entry(*work).or_default().insert(node, *ability);
            }
        }
        all
    }

    /// What this member reports as [`MemberReport::abilities`](crate::MemberReport::abilities).
    pub fn own_abilities(&self) -> BTreeMap<Work, Ability> {
        self.log.own_abilities.lock().clone()
    }

    /// Whether some work of this kind avoids this member.
    pub fn is_avoided_by(&self, kind: WorkKind) -> bool {
        self.log.own_abilities.lock().iter().any(|(work, ability)| work.kind == kind && *ability == Ability::Avoided)
    }

    /// Replaces the results for one kind of work in [`Self::own_abilities`].
    pub(crate) fn report_abilities(&self, kind: WorkKind, results: BTreeMap<Work, Ability>) {
        let failed = results.values().filter(|ability| **ability != Ability::Able).count();
        if failed > 0 {
            metrics::counter!("daybook_cluster_failed_checks_total", "work" => kind.name()).increment(failed as u64);
        }

        let mut own = self.log.own_abilities.lock();
        own.retain(|work, _| work.kind != kind);
        own.extend(results);
    }
}
