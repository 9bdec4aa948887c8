//! The list of jobs in `daybook cluster jobs` and `GET /cluster`.
//!
//! A *job* is the move of a data shard's replica to another member, or the removal of a member. Shard 0 records its
//! state and its deadline. This file adds a description, and the bytes that are still to be copied according to the
//! last reports of the members.
//!
//! *Shard 0* (`main`) is the log that all members have. A *data shard* is a further Raft group with the records of some
//! partitions, and a *replica* is its copy on one member.

use daybook_handle::{Job, JobKind, JobState, ShardHandle};
use daybook_membership::{JobProgress, job_progress};
use daybook_types::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One move of a replica, or one removal of a member.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct JobRow {
    pub id: u64,
    pub state: JobRowState,
    /// What it does, as in "copy shard 3 to node 4".
    pub description: String,
    /// The shard of a move.
    pub shard: Option<u32>,
    /// The member of a removal.
    pub node: Option<u32>,
    /// For a running job, how much is still to be copied.
    pub remaining_bytes: Option<u64>,
    /// For a running move, the size of its copies.
    pub total_bytes: Option<u64>,
    pub started_at_ms: i64,
    /// For a running job, when it is stopped unless it makes progress before.
    pub deadline_ms: Option<i64>,
    pub ended_at_ms: Option<i64>,
}

/// An overdue job made no progress until its deadline. A superseded move was replaced by another plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobRowState {
    Running,
    Completed,
    Canceled,
    Overdue,
    Superseded,
}

pub(crate) fn job_rows(main: &ShardHandle) -> Vec<JobRow> {
    let map = main.shard_map().borrow().clone();
    let progress = job_progress(main, &map);
    map.jobs.by_id.iter().map(|(id, job)| row(*id, job, progress.get(id))).collect()
}

fn row(id: u64, job: &Job, progress: Option<&JobProgress>) -> JobRow {
    let (description, node) = match &job.kind {
        JobKind::Removal(node) => (format!("remove node {node}"), Some(node.0)),
        JobKind::Move(planned) => {
            let targets: Vec<_> = planned.targets.iter().map(NodeId::to_string).collect();
            (format!("copy shard {} to node {}", planned.shard, targets.join(" and node ")), None)
        }
    };
    let is_running = job.state == JobState::Running;

    JobRow {
        id,
        state: match job.state {
            JobState::Running => JobRowState::Running,
            JobState::Completed => JobRowState::Completed,
            JobState::Canceled => JobRowState::Canceled,
            JobState::Overdue => JobRowState::Overdue,
            JobState::Superseded => JobRowState::Superseded,
        },
        description,
        shard: job.as_move().map(|planned| planned.shard.0),
        node,
        remaining_bytes: progress.map(|progress| progress.remaining_bytes),
        total_bytes: progress.and_then(|progress| progress.total_bytes),
        started_at_ms: job.started_at.0,
        deadline_ms: is_running.then_some(job.deadline().0),
        ended_at_ms: (!is_running).then_some(job.updated_at.0),
    }
}
