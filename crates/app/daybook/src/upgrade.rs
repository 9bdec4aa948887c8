//! Enables the newest rules of apply when the engine starts, before clients are served.
//!
//! A release can change how a command is applied. Old entries must still be replayed with the old rules, so the version
//! of the rules is itself state of the log, and a command raises it. This file proposes that command.

use daybook_command::{ProposeError, UpgradeRules};
use daybook_handle::ShardHandle;
use daybook_types::RulesVersion;

/// Writes nothing if the shard already has that version or a later one.
pub(crate) async fn upgrade_rules(shard: &ShardHandle, rules_max: u32) -> Result<(), ProposeError> {
    let current = shard.rules();
    let version = RulesVersion(rules_max).min(RulesVersion::LATEST);
    // A refusal means that the version has been raised further in the meantime.
    if current < version && shard.propose(UpgradeRules { version }).await?.is_ok() {
        tracing::info!(from = %current, to = %version, "upgraded the apply rules");
    }
    Ok(())
}
