//! The version of the rules by which commands are executed. *Apply* is the step in which each member executes the
//! committed entries of the log, one after the other. It also decides whether each command is accepted.
//!
//! The log stores commands and not their results. If a new release decided one differently, a replay after an upgrade
//! could refuse a write that was acknowledged. So the state has this version, and a changed rule applies only from the
//! version that introduced it. A program refuses data with a version that it does not implement.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::Codec;

/// A version of the apply rules. Each version has a constant here that says what it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct RulesVersion(pub u32);

/// The log or a checkpoint requires rules that this program does not implement.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum UnsupportedRules {
    #[error(
        "the data requires version {found} of the apply rules, but this program supports versions up to {supported}; upgrade Daybook"
    )]
    Newer { found: RulesVersion, supported: RulesVersion },
    #[error(
        "the data uses version {found} of the apply rules, which is from Daybook 0.2 or earlier; stop all members of that \
         version, and start each with this program on its own data directory"
    )]
    Older { found: RulesVersion },
}

impl RulesVersion {
    /// The rules with which every log starts. Data with a lower version is refused.
    pub const INITIAL: Self = Self(7);
    /// Defaults that lose no data. An event topic cannot become an ordinary topic again, and the topic of a table has
    /// its own defaults.
    ///
    /// A change of one SCRAM verifier also removes the others that Daybook has derived from the same password.
    pub const SAFE_DEFAULTS: Self = Self(8);
    /// A mirrored partition can have open transactions, so that readers do not see a part of one.
    ///
    /// A new table gets the property which says that it skips no invalid record.
    pub const COMPLETE_READS: Self = Self(9);
    /// A table can keep all versions of its rows. Its topic then loses no record, and the state keeps its every step.
    pub const TABLE_HISTORY: Self = Self(10);
    /// The newest rules that this program implements.
    pub const LATEST: Self = Self::TABLE_HISTORY;
}

impl fmt::Display for RulesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
