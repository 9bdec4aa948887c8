//! The types of positions in ordered sequences, such as the LSN of an entry in the log and the offset of a record in
//! its partition.
//!
//! All are integers, and confusing two of them would silently read the wrong data. So a macro gives each its own type,
//! with the same few methods.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::Codec;

macro_rules! position {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
        pub struct $name(pub $int);

        impl $name {
            /// This position advanced by `count`.
            #[must_use]
            pub const fn plus(self, count: $int) -> Self {
                Self(self.0 + count)
            }

            /// The next position.
            #[must_use]
            pub const fn next(self) -> Self {
                self.plus(1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

position! {
    /// Index of an entry in a shard's log. Authoritative once committed.
    Lsn(u64)
}
position! {
    /// Raft term in which an entry was appended.
    Term(u64)
}
position! {
    /// Number of a record in its partition, as Kafka counts. Never negative once assigned.
    Offset(i64)
}
position! {
    /// Number of an event in its shard, over all event topics, in the order of `$all`. It has gaps only where a restore
    /// or a similar loss of entries has skipped numbers.
    Position(u64)
}
position! {
    /// Number of an event in its stream, from 0. Never reused, not even after the stream was deleted.
    StreamVersion(u64)
}
position! {
    /// Kafka's leader epoch of a partition; here the Raft term of the shard, as far as it fits.
    LeaderEpoch(i32)
}
position! {
    /// Number of a batch in a *data shard*, from 0. Such a shard stores a batch before shard 0 assigns its offsets.
    BatchNumber(u64)
}
position! {
    /// Number of a *decision* of shard 0, such as an append or a trim, that one data shard must repeat, from 0.
    DecisionNumber(u64)
}

impl Offset {
    /// Kafka's "no offset".
    pub const NONE: Self = Self(-1);
}
