//! `TimestampMs`, the time of records and of entries in the log. As in Kafka, it counts milliseconds since 1970, and -1
//! means that there is no timestamp. The clock itself is in `daybook-world`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::Codec;

/// Milliseconds since the Unix epoch. `NONE` (-1) where Kafka has no timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct TimestampMs(pub i64);

impl TimestampMs {
    /// Kafka's "no timestamp".
    pub const NONE: Self = Self(-1);
}

impl fmt::Display for TimestampMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
