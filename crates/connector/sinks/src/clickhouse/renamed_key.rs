//! Lets a ClickHouse sink continue after a key column of its input was renamed.
//!
//! ClickHouse cannot rename a column of the sorting key. So the sink continues to write it under its former name, and
//! the new name becomes an `ALIAS` column, which readers can use.
//!
//! Each column of the input has an id that stays the same through renames. `ColumnIds` has the name under which the
//! sink has written each id, and `spec` describes the input as it is now.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::Schema;
use daybook_connector_api::sink::{ColumnIds, TargetSpec};

/// The comment of such an alias.
pub(super) const ALIAS_COMMENT: &str = "The present name of a key column in Daybook";

/// Gives the columns of `spec` that are in `sorting_key` the names that they have in the target. Returns those names by the
/// present ones, or `None` if another column of the input has taken one of them.
pub(super) fn keep_names(
    spec: &mut TargetSpec,
    stored: &ColumnIds,
    sorting_key: &[&str],
) -> Option<BTreeMap<String, String>> {
    let mut aliases = BTreeMap::new();
    let mut fields = Vec::from_iter(spec.schema.fields().iter().map(|field| field.as_ref().clone()));

    for (field, column) in fields.iter_mut().zip(&spec.table.columns) {
        let former = column.id.and_then(|id| stored.name_of(id));
        let Some(former) = former.filter(|former| sorting_key.contains(former) && field.name() != former) else {
            continue;
        };
        if spec.schema.column_with_name(former).is_some() {
            return None;
        }
        aliases.insert(field.name().clone(), former.to_owned());
        field.set_name(former);
    }

    spec.schema = Arc::new(Schema::new(fields));
    Some(aliases)
}
