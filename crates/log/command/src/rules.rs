//! The command that raises the version of the apply rules.
//!
//! The log stores commands and not their results. If a new release decided a command differently, a replay or a member
//! with another release would compute another state. A changed rule therefore applies only after this command has
//! raised the version, which is done when all members support it.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::RulesVersion;
use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// All later commands are decided by `version`. Naming the current version has no effect.
///
/// A program that does not implement `version` cannot apply the log beyond this command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct UpgradeRules {
    pub version: RulesVersion,
}

/// Why the version was not changed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum RulesRefusal {
    #[error("cannot lower the version of the apply rules from {current} to {requested}")]
    Downgrade { current: RulesVersion, requested: RulesVersion },
}

impl EstimatedSize for UpgradeRules {}
