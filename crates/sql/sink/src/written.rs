//! Where a sink has written data that it no longer updates. An erasure cannot clean these places, so it names them.

use std::collections::BTreeSet;

use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

/// The target and the columns that a sink writes, and those that it has abandoned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WrittenPlaces {
    /// A hash of the options that locate the target. `None` before the first connection.
    location: Option<u64>,
    columns: BTreeSet<String>,
    /// The columns of the current target that the input has lost.
    abandoned_columns: BTreeSet<String>,
    has_former_target: bool,
    /// When the first of the abandoned places stopped receiving changes.
    abandoned_at: Option<Lsn>,
}

impl WrittenPlaces {
    /// Records that the sink writes `columns` to the target at `location` from the LSN `now` on.
    pub fn begin(&mut self, location: u64, columns: BTreeSet<String>, now: Lsn) {
        self.abandoned_columns.append(&mut self.columns);
        self.abandoned_columns.retain(|column| !columns.contains(column));
        if self.location.replace(location).is_some_and(|earlier| earlier != location) {
            self.has_former_target = true;
            self.abandoned_columns.clear();
        }
        self.columns = columns;

        let has_abandoned = self.has_former_target || !self.abandoned_columns.is_empty();
        self.abandoned_at = has_abandoned.then_some(self.abandoned_at.unwrap_or(now));
    }

    /// If the sink has abandoned a target or columns: since when, and a description with what the user can do.
    pub fn abandoned(&self) -> Option<(Lsn, String)> {
        let mut places = Vec::new();
        if self.has_former_target {
            places.push("the target that its options have named before".to_owned());
        }
        places.extend(self.abandoned_columns.iter().map(|column| format!("column \"{column}\" of its target")));

        let since = self.abandoned_at?;
        Some((since, format!("the sink no longer updates {}; remove the data there", places.join(", "))))
    }
}
