//! The version of the rules by which apply decides commands (`docs/decisions/0018-versioned-apply-rules.md`).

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
        "the data uses version {found} of the apply rules, which only development builds before 0.1 support; \
         read it with the build that wrote it, or use an empty data directory"
    )]
    Older { found: RulesVersion },
}

impl RulesVersion {
    /// The rules of release 0.1, with which every log starts. Lower versions were never released, and are refused.
    pub const INITIAL: Self = Self(5);
    /// Adds the commands and the state for operating a cluster. Members of release 0.1 cannot read them, so they are not
    /// proposed or stored before this version is in force.
    pub const CLUSTER_OPERATIONS: Self = Self(6);
    /// The newest rules that this program implements.
    pub const LATEST: Self = Self::CLUSTER_OPERATIONS;
}

impl fmt::Display for RulesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
