//! A session on a member of a cluster: statements see all acknowledged writes, and clients can tell whether it leads.

use std::time::Duration;

use datafusion::common::DataFusionError;
use datafusion::physical_plan::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use futures::StreamExt;

use crate::session::Session;
use crate::settings::ROLE;
use crate::statement::{Kind, SettingStatement};

const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Session {
    /// Waits until this member has the definitions and rows that any member has acknowledged. Does not wait if the
    /// statement reads nothing, or if the session has chosen a position itself.
    pub(crate) async fn catch_up(&mut self, kind: &Kind) -> Result<(), SqlError> {
        if !self.shared.shard.is_replicated() {
            return Ok(());
        }
        self.note_role();
        let sets_role =
            matches!(kind, Kind::Setting(SettingStatement::Set { name, value: Some(_), .. }) if name == ROLE);
        let reads =
            sets_role || !matches!(kind, Kind::Empty | Kind::Setting(_) | Kind::Transaction(_) | Kind::Nothing { .. });
        let continues_writing = matches!(kind, Kind::Write(_) | Kind::Merge(_)) && self.transaction.now_ms.is_some();
        if !reads || continues_writing || self.settings.stale_reads() || self.transaction.snapshot.is_some() {
            return Ok(());
        }
        self.shared.shard.catch_up().await.map_err(|error| {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member cannot confirm that it is up to date")
                .with_detail(error.to_string())
                .with_hint("try another member, or SET daybook.stale_reads = on to read what this member has")
        })
    }

    /// Ends a subscription with an error when it has no more changes and this member has lost its leader.
    pub(crate) fn until_isolated(&self, changes: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let (shard, schema) = (self.shared.shard.clone(), changes.schema());
        let isolated = Box::pin(async move {
            loop {
                tokio::time::sleep(ISOLATION_CHECK_INTERVAL).await;
                if shard.is_replicated() && shard.is_isolated() {
                    return SqlError::new(
                        sqlstate::CANNOT_CONNECT_NOW,
                        "this member has no leader and receives no changes",
                    )
                    .with_hint("subscribe again on another member");
                }
            }
        });

        let changes = futures::stream::unfold(Some((changes, isolated)), |state| async move {
            let (mut changes, mut isolated) = state?;
            tokio::select! {
                biased;
                next = changes.next() => Some((next?, Some((changes, isolated)))),
                error = &mut isolated => Some((Err(DataFusionError::External(Box::new(error))), None)),
            }
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, changes.fuse()))
    }

    /// Updates the settings by which `target_session_attrs` and JDBC's `targetServerType` find the leader.
    pub(crate) fn note_role(&mut self) {
        let follows = self.shared.shard.follows();
        if follows != self.settings.is_standby() {
            self.settings.set_standby(follows);
            self.settings_changed();
        }
    }
}
