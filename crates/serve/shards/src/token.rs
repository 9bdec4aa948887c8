//! The token that lets a read see an earlier write.

use std::fmt;
use std::str::FromStr;

use daybook_types::{Lsn, ShardId};

use crate::handle::ShardHandle;

/// Names an LSN of a shard: every write returns one, a read that is given one waits until it is applied. Text `shard:lsn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    pub shard: ShardId,
    pub lsn: Lsn,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.shard, self.lsn)
    }
}

impl FromStr for Token {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (shard, lsn) = text.split_once(':').ok_or(())?;
        Ok(Self { shard: ShardId(shard.parse().map_err(drop)?), lsn: Lsn(lsn.parse().map_err(drop)?) })
    }
}

impl ShardHandle {
    /// The token for an LSN of this shard.
    pub fn token(&self, lsn: Lsn) -> Token {
        Token { shard: self.id(), lsn }
    }
}
