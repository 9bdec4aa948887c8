//! Keeps a sink into local files from writing a second copy of its rows on another member of the cluster.
//!
//! Such a sink stores how far it has written beside its files. If the members do not share that directory, a member that
//! takes over the sink finds nothing there, or only what it has written earlier. The same is true of a directory that a
//! user has deleted, but in that case the sink must write its rows again.
//!
//! Each connection of a sink *claims* the directory by storing a rising number there, its *epoch*. Before the connection
//! writes a row, the log records that epoch and the member. Any other member must then find at least this epoch in the
//! directory, or the sink fails. The same member need not find it, because its directory has then really lost the files.
//! `ALTER SINK … RELOAD` asks for all rows again, so it also ends the requirement, and so does another path.
//!
//! A *plan* says how one table of the sink is read, and a *spec* describes the target of that table. The *report* is
//! the part of the sink's state in the log that changes rarely.

use daybook_connector_api::sink::{Epoch, TargetKind, TargetSpec};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::ShardClient;
use daybook_types::NodeId;
use daybook_view::SinkPlan;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::progress::{Report, SinkLog, from_json};
use crate::runner::id_of;

/// The last claim of the local directory of one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LocalClaim {
    /// A hash of the path.
    path: u64,
    member: NodeId,
    epoch: Epoch,
    /// The number of reloads of the sink at that time.
    reloads: u64,
}

/// The id of each table that a connection writes to a local path, with the hash of that path.
pub(crate) struct LocalPaths(Vec<(String, u64)>);

impl LocalPaths {
    /// Finds the local paths among `specs`, and sets their [`TargetSpec::claimed_elsewhere`].
    pub fn expect_claims(
        shard: &ShardClient,
        sink: &SinkDefinition,
        kind: Option<&TargetKind>,
        plans: &[SinkPlan],
        specs: &mut [TargetSpec],
    ) -> Result<Self, Fault> {
        let mut paths = Vec::new();
        let Some(kind) = kind else { return Ok(Self(paths)) };
        let report: Report = from_json(&shard.sink(sink.name.clone()).report)?;

        for (plan, spec) in plans.iter().zip(specs) {
            let Some(path) = (kind.local_path)(spec) else { continue };
            let path = xxhash_rust::xxh3::xxh3_64(path.as_bytes());

            let claim = report.local_claims.get(id_of(plan));
            spec.claimed_elsewhere = claim
                .filter(|claim| claim.path == path && claim.reloads == sink.reloads && claim.member != shard.node())
                .map(|claim| (claim.member, claim.epoch));
            paths.push((id_of(plan).to_owned(), path));
        }
        Ok(Self(paths))
    }

    /// Records that this member has claimed the paths with `epoch`. Call it before the first write. Other tables
    /// keep their claims, because a connection can omit a table that later ones write again.
    pub async fn note_claims(self, log: &SinkLog, epoch: Epoch, reloads: u64) -> Result<(), Fault> {
        if self.0.is_empty() {
            return Ok(());
        }

        let member = log.shard.node();
        let note = |report: &mut Report| {
            for (id, path) in self.0 {
                report.local_claims.insert(id, LocalClaim { path, member, epoch, reloads });
            }
        };
        log.change_report(note).await.map(drop)
    }
}
