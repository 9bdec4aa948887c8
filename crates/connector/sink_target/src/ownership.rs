//! Protects data that a sink has not written (decision 98).
//!
//! A load removes every row that is not in the view, so a wrong name in `CREATE SINK` could empty a table. The owner is a
//! sink's name and not its id, so that a sink can be dropped and created again.

use crate::{SinkMode, TargetError, TargetSpec};

/// Follows the name of an owner that appends. Such a sink accepts rows of unknown origin, so it does not own all rows.
const APPENDS: &str = " (appends)";

impl TargetSpec {
    /// The text that a target stores as its owner, and later passes to [`check_owner`].
    pub fn owner(&self) -> String {
        match self.mode {
            SinkMode::Upsert => self.name.clone(),
            SinkMode::Append => format!("{}{APPENDS}", self.name),
        }
    }
}

/// Fails if `place` belongs to another sink, or has rows of unknown origin. `has_rows` is awaited only if it matters.
pub async fn check_owner(
    spec: &TargetSpec,
    place: &str,
    owner: Option<&str>,
    has_rows: impl Future<Output = Result<bool, TargetError>>,
) -> Result<(), TargetError> {
    let owns_all_rows = owner == Some(spec.name.as_str());
    let owner = owner.map(|owner| owner.strip_suffix(APPENDS).unwrap_or(owner));

    // The option stays in the definition, so two sinks that have it would take the place from each other endlessly.
    if let Some(owner) = spec.active_sinks.iter().find(|name| Some(name.as_str()) == owner && **name != spec.name) {
        return Err(TargetError::Invalid(format!(
            "{place} belongs to the sink {owner}; choose another name, or drop or pause that sink and set overwrite = 'true'"
        )));
    }

    if spec.options.parsed("overwrite")? == Some(true) {
        return Ok(());
    }

    match owner {
        Some(owner) if owner != spec.name => Err(TargetError::Invalid(format!(
            "{place} belongs to the sink {owner}, which does not run here; choose another name, or set overwrite = 'true'"
        ))),
        _ if spec.mode == SinkMode::Upsert && !owns_all_rows && has_rows.await? => Err(TargetError::Invalid(format!(
            "{place} has data that this sink would delete; choose another name, or set overwrite = 'true'"
        ))),
        _ => Ok(()),
    }
}
