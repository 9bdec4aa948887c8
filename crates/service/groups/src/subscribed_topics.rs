//! Finds the topics that a Kafka group subscribes to, from its records in the log.
//!
//! The coordinator runs only on the leader, but every member of the cluster measures the lag of groups. It needs these
//! topics to report partitions for which the group has not committed an offset yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_handle::Membership;
use daybook_types::GroupId;

use crate::assignment::Topics;
use crate::ident::MonotonicMs;
use crate::kind::AnyGroup;
use crate::stored::Records;

/// The sorted names of the topics to which the members of a stored group subscribe. The list is empty if the members
/// are not consumers, or if the records cannot be decoded.
pub fn subscribed_topics(id: &GroupId, stored: Membership, topics: &dyn Topics) -> Vec<String> {
    let records = Records { state: stored.state, members: stored.members };
    let group = AnyGroup::restore(id.clone(), &records, Arc::default(), topics, MonotonicMs(0));

    let names: BTreeSet<&str> = match &group {
        Ok(AnyGroup::Classic(group)) => group.subscribed_topics().collect(),
        Ok(AnyGroup::Consumer(group)) => group.subscribed_topics().collect(),
        Ok(AnyGroup::Streams(group)) => group.subscribed_topics().collect(),
        Err(_) => BTreeSet::new(),
    };
    names.into_iter().map(str::to_owned).collect()
}
