//! An *erasure* removes chosen records, usually those of one person, with all their copies. Its *follow-ups* are
//! further erasures with which a sink or the changelog topic of a view (an *output*) finishes its part.
//!
//! An output that writes to a topic has put copies of the erased rows there. When its input no longer has the erased
//! data, it writes all current rows again, and proposes a follow-up that removes the earlier values of that topic. Any
//! other output proposes a follow-up that removes nothing: it has no *rule*, which is the part of an erasure that
//! selects records.
//!
//! The id of a follow-up is derived from the original erasure (its *parent*) and the output. Its presence in the log
//! therefore records that the output has handled the parent, and proposing it twice is harmless.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::Erase;
use daybook_connector_statements::sink::SinkTableName;
use daybook_handle::{Erasure, ErasureRule, Selector, ShardClient};
use daybook_types::{Lsn, TopicId};
use uuid::Uuid;

/// The erasures that an output has to handle. Its input no longer has their records.
#[derive(Clone, Debug)]
pub struct FollowUps {
    /// The output must first have written its input up to this LSN.
    pub lsn: Lsn,
    /// Oldest first.
    pub(super) parents: Vec<Arc<Erasure>>,
    pub(super) output: Uuid,
    /// The topic that has the last row of each key, if the output is one.
    pub(super) topic: Option<(TopicId, String)>,
    /// Empty unless the output is a sink with several tables.
    pub(super) tables: Vec<TableErasures>,
}

/// What one table of a sink contributes to its [`FollowUps`].
#[derive(Clone, Debug)]
pub(super) struct TableErasures {
    pub name: SinkTableName,
    /// The LSNs of the erasures that concern the table.
    pub erasures: BTreeSet<Lsn>,
    /// The table must first be written up to this LSN.
    pub lsn: Lsn,
}

impl FollowUps {
    /// For a topic, the rule that removes all values that it has now. The caller must write all rows again before it
    /// proposes this rule.
    pub fn rule(&self, shard: &ShardClient) -> Option<ErasureRule> {
        let (topic, name) = self.topic.as_ref()?;
        let mut rule = ErasureRule::new(*topic, name, &[Selector::Values]);
        rule.ends = shard.cut_of(&[*topic]).of_topic(*topic).map(|(_, cut)| cut.end).collect();
        Some(rule)
    }

    /// Proposes one follow-up with `rule` for each erasure, which records that the output has handled it. After a
    /// failure, the remaining follow-ups become due again.
    pub async fn propose(&self, shard: &ShardClient, rule: Option<ErasureRule>) {
        let Some(last) = self.parents.last() else { return };
        for parent in &self.parents {
            match shard.propose(follow_up(parent, self.output, last, rule.clone())).await {
                Ok(applied) => shard.wait_applied(applied.lsn).await,
                outcome => {
                    tracing::warn!(erasure = %parent.lsn, ?outcome, "cannot continue an erasure; retrying");
                    return;
                }
            }
        }
    }

    /// Without the erasures of the tables for which `is_current` is false.
    pub(super) fn of_tables(mut self, is_current: impl Fn(&SinkTableName) -> bool) -> Self {
        let (current, others): (Vec<_>, Vec<_>) = self.tables.iter().partition(|table| is_current(&table.name));
        if !others.is_empty() {
            self.parents.retain(|parent| !others.iter().any(|table| table.erasures.contains(&parent.lsn)));
            self.lsn = current.iter().map(|table| table.lsn).max().unwrap_or_default();
        }
        self
    }

    /// Without those that were proposed meanwhile. `None` if none remains.
    pub(crate) fn remaining(mut self, shard: &ShardClient) -> Option<Self> {
        let erasures = shard.erasures();
        self.parents.retain(|parent| erasures.get(follow_up_id(parent.id, self.output)).is_none());
        (!self.parents.is_empty()).then_some(self)
    }
}

/// The follow-up of `parent` for `output`. It keeps and rebuilds the same views as the erasure `choices`.
pub(super) fn follow_up(parent: &Erasure, output: Uuid, choices: &Erasure, rule: Option<ErasureRule>) -> Erase {
    Erase(Erasure {
        id: follow_up_id(parent.id, output),
        parent: Some(parent.id),
        kept_views: choices.kept_views.clone(),
        rebuilt_views: choices.rebuilt_views.clone(),
        ends_restore_window: parent.ends_restore_window,
        rules: Vec::from_iter(rule),
        ..Erasure::default()
    })
}

pub(super) fn follow_up_id(parent: Uuid, output: Uuid) -> Uuid {
    Uuid::new_v5(&parent, output.as_bytes())
}

pub(super) fn is_follow_up_of(erasure: &Erasure, output: Uuid) -> bool {
    erasure.parent.is_some_and(|parent| erasure.id == follow_up_id(parent, output))
}
