//! The advice at the end of `daybook cluster status` and in the console.
//!
//! Some states are not errors, but are probably not what the operator wants. For example, the cluster has three members
//! but no data shards, so each stores all records. Or one member cannot reach the bucket, so the leadership avoids it.
//! Each hint is one sentence with the cause.
//!
//! A *data shard* is an additional replicated log that stores some of the topics, and can be on only some of the
//! members.
//!
//! A topic is *spread* if its records are in data shards. `main` is the log that all members have. Work such as a
//! source or a sink *avoids* a member whose checks for it have failed while another member has passed them.

use std::collections::BTreeMap;

use daybook_command::REPLICAS;
use daybook_handle::{Ability, ShardHandle};
use daybook_membership::placement_problems;
use daybook_types::NodeRole;

/// With more than one shard for each member, a new member can take over a part of the load.
const SHARDS_PER_MEMBER: usize = 2;

/// One sentence for each cause, with the command that ends it. Empty without a leader, because nothing can be
/// changed then.
pub(crate) fn hints(main: &ShardHandle) -> Vec<String> {
    if main.leader().is_none() || main.follows_bucket() {
        return Vec::new();
    }

    let members = main.member_roles().nodes_with(NodeRole::Voter).count();
    if !main.has_data_shards() {
        let hint = format!(
            "one member leads all partitions, and every member stores all of them; to divide new topics among the \
             members, run `daybook cluster shards {}`",
            members * SHARDS_PER_MEMBER
        );
        return Vec::from_iter((members >= REPLICAS).then_some(hint));
    }

    let mut hints = placement_problems(main);
    let topics = match unspread_topics(main) {
        0 => return hints,
        1 => "1 topic is".to_owned(),
        count => format!("{count} topics are"),
    };
    hints.push(format!(
        "{topics} not in the data shards; to spread a topic, run `daybook topic alter TOPIC --config \
         daybook.spread=true`, or set it to false to keep the topic on all members"
    ));
    hints
}

/// One sentence for each member and kind of work that avoids it.
pub(crate) fn ability_hints(main: &ShardHandle) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for (work, members) in main.abilities() {
        for (node, _) in members.into_iter().filter(|(_, ability)| *ability == Ability::Avoided) {
            *counts.entry((node, work.kind)).or_default() += 1;
        }
    }

    let mut hints = Vec::new();
    for ((node, kind), count) in counts {
        let work = kind.describe(count);
        hints
            .push(format!("node {node} cannot {work}, so other members are preferred for that; its log has the cause"));
    }
    hints
}

/// Counts the topics that could be spread, unless a user has decided against that. Their names are not shown, because
/// the caller may lack the right to see them.
fn unspread_topics(main: &ShardHandle) -> usize {
    let catalog = main.catalog();
    let unspread = catalog.topics().filter(|topic| {
        let settings = &topic.settings;
        // Topics with event streams, internal topics and mirrors of another cluster cannot be spread.
        let is_special = settings.streams || settings.internal || settings.mirror_of.is_some();
        let can_spread = !is_special && !settings.is_compacted() && !catalog.is_reserved(topic.name.as_str());
        can_spread && !topic.configs.contains_key(daybook_handle::SPREAD_CONFIG)
    });
    unspread.count()
}
