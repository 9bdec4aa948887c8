//! The version of the rules by which apply decides commands (`docs/decisions/0018-versioned-apply-rules.md`).

use std::fmt;

use thiserror::Error;

/// A version of the apply rules. Each version has a constant here that says what it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RulesVersion(pub u32);

/// The log or a checkpoint requires rules that this program does not implement.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error(
    "the data requires version {found} of the apply rules, but this program supports versions up to {supported}; upgrade Daybook"
)]
pub struct UnsupportedRules {
    pub found: RulesVersion,
    pub supported: RulesVersion,
}

impl RulesVersion {
    /// The rules with which every log starts.
    pub const INITIAL: Self = Self(1);
    /// The rules of the first release with replication. Decision 18 lists what they change.
    pub const V2: Self = Self(2);
    /// The rules of the first release with users and object storage. Decision 18 lists what they change.
    pub const V3: Self = Self(3);
    /// The newest rules that this program implements.
    pub const LATEST: Self = Self::V3;
}

impl fmt::Display for RulesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
