//! The command that raises the version of the apply rules.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::RulesVersion;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

/// All later commands are decided by `version`. Naming the current version has no effect.
///
/// A program that does not implement `version` cannot apply the log beyond this command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpgradeRules {
    pub version: RulesVersion,
}

/// Why the version was not changed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum RulesRefusal {
    #[error("cannot lower the version of the apply rules from {current} to {requested}")]
    Downgrade { current: RulesVersion, requested: RulesVersion },
}

impl Body for UpgradeRules {
    fn write(&self, out: &mut Writer) {
        out.u32(self.version.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { version: RulesVersion(from.u32()?) })
    }
}
