//! Raises the version of the apply rules at startup, before clients are served.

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
