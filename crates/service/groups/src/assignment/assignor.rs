//! Chooses how the server divides partitions among the members of a consumer group (KIP-848).
//!
//! An *assignor* takes each member's subscribed topics and previous partitions, and returns its new *target*: the
//! partitions that it should read. The names `uniform` and `range` are Kafka's. The algorithms are in `assignor/`, and
//! `uniform` has a second one for members whose subscriptions differ.

use std::fmt;
use std::sync::Arc;

use daybook_types::TopicId;

use crate::assignment::Partitions;

mod mixed;
mod range;
mod uniform;

/// Kafka's server-side assignors of consumer groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Assignor {
    /// Partition counts of members differ by at most one. Members keep their partitions where possible.
    Uniform,
    /// Assigns a contiguous range of each topic, so that a member gets the same partition numbers of topics that are
    /// read together.
    Range,
}

/// A member as an assignor sees it.
#[derive(Clone, Debug)]
pub struct AssignedMember<'a> {
    pub id: &'a str,
    pub instance: Option<&'a str>,
    /// The existing topics that the member subscribes to, with their partition counts, sorted by id.
    pub topics: Arc<[(TopicId, i32)]>,
    /// The member's previous target assignment.
    pub target: Arc<Partitions>,
}

impl Assignor {
    /// The default first, as Kafka lists them.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The target assignment of each of `members`, in order. An unchanged target is returned as the same `Arc`.
    pub fn assign(self, members: &[AssignedMember<'_>]) -> Vec<Arc<Partitions>> {
        let Some(first) = members.first() else { return Vec::new() };
        let targets = match self {
            Self::Range => range::assign(members),
            Self::Uniform if members.iter().all(|member| member.topics == first.topics) => uniform::assign(members),
            Self::Uniform => mixed::assign(members),
        };
        let keep = |(member, target): (&AssignedMember<'_>, Partitions)| {
            if *member.target == target { member.target.clone() } else { Arc::new(target) }
        };
        members.iter().zip(targets).map(keep).collect()
    }
}

impl fmt::Display for Assignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
