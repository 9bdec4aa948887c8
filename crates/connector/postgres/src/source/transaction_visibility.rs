//! Parses a snapshot of PostgreSQL (`pg_snapshot`), and says which transactions it sees.
//!
//! The source copies rows while it reads changes, and skips a change if the snapshot of the copied row already sees it.
//! The text has the form `xmin:xmax:running,…`. For example, `10:14:12` sees the committed transactions below 14,
//! except 12.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Snapshot {
    /// Every transaction below had ended.
    pub xmin: u64,
    /// No transaction from here on had begun.
    pub xmax: u64,
    in_progress: Vec<u64>,
}

impl Snapshot {
    /// Whether a committed transaction is visible. A change carries only the low 32 bits of the id, which is enough:
    /// ids in use are within 2³¹ of each other.
    pub fn sees(&self, xid: u32) -> bool {
        let distance = (xid as i32).wrapping_sub(self.xmax as i32);
        let id = self.xmax.wrapping_add_signed(distance.into());
        id < self.xmin || (id < self.xmax && !self.in_progress.contains(&id))
    }

    /// Whether all transactions below `end` have ended, except those that are `ignored`.
    pub fn sees_all_before(&self, end: u64, ignored: &[u32]) -> bool {
        end <= self.xmax && self.in_progress.iter().all(|id| *id >= end || ignored.contains(&(*id as u32)))
    }
}

impl FromStr for Snapshot {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text:?} is not a valid snapshot");
        let mut parts = text.split(':');
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or_else(malformed);
        let xmin = number()?;
        let xmax = number()?;
        let listed = parts.next().ok_or_else(malformed)?;
        let ids = listed.split(',').filter(|id| !id.is_empty());
        let in_progress = ids.map(|id| id.parse().map_err(|_| malformed())).collect::<Result<_, _>>()?;
        Ok(Self { xmin, xmax, in_progress })
    }
}

impl TryFrom<String> for Snapshot {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Snapshot> for String {
    fn from(snapshot: Snapshot) -> Self {
        snapshot.to_string()
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:", self.xmin, self.xmax)?;
        let ids: Vec<_> = self.in_progress.iter().map(u64::to_string).collect();
        f.write_str(&ids.join(","))
    }
}
