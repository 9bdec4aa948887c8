//! The system table `daybook.view_operators`, which shows why a materialized view is slow or large. It has one row for
//! each operator of the view, such as a join or an aggregate, with its cost. These figures reveal something about the
//! inputs, so this file also decides who may see them, here and in other system tables.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;
use daybook_dataflow::ProcessorUse;
use daybook_query::without_marks;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_view::{CostPart, ViewHandle};

use super::distances::count;
use super::system_table::{Row, SystemTable, bigint, float, integer, text, texts};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::plan::names::SessionNames;

pub(super) fn view_operators(names: &SessionNames) -> SystemTable {
    let mut fields = vec![text("view"), integer("id"), integer("parent_id"), text("kind"), text("description")];
    fields.extend(["cpu_seconds", "cpu_share"].map(float));
    fields.extend(["rows_in", "rows_out", "state_rows", "state_bytes"].map(bigint));
    fields.push(integer("same_as_id"));

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let definitions = names.shared.definitions();
        let mut rows = Vec::new();
        for relation in names.shared.views.with_tables() {
            let Some(definition) = definitions.get(&relation.name()) else { continue };
            if sees_figures(&names.privileges, definition, &definitions)
                && sees_operators(&names, definition, &relation)
            {
                rows.extend(relation.costs().iter().enumerate().map(|(id, part)| row(&definition.name, id, part)));
            }
        }
        Ok(rows)
    })
}

/// Whether the user may see the sizes and the processor time of a table or a view. These figures include hidden rows.
/// So they are withheld if row policies restrict the user, or if the relation has a *stop reason*, which means that its
/// owner may no longer read its input.
pub(crate) fn sees_figures(privileges: &Privileges, relation: &Arc<CatalogItem>, all: &Arc<SqlCatalog>) -> bool {
    privileges.sees(relation)
        && !is_restricted(&privileges.identity, relation)
        && privileges.stop_reason(relation, all).is_none()
}

/// Operators show the conditions of a view and count the rows of its inputs, so they need the same rights as `EXPLAIN`.
pub(crate) fn sees_operators(names: &SessionNames, definition: &CatalogItem, relation: &ViewHandle) -> bool {
    let privileges = names.privileges.committed();
    if relation.is_table() {
        return privileges.allows(Operation::Read, &privileges.readable(definition));
    }
    privileges.permits_on(Operation::Read, definition) && names.sees_stall_reason(relation)
}

/// The columns `cpu_seconds` and `cpu_share`.
pub(super) fn processor_columns(used: Option<ProcessorUse>) -> [ScalarValue; 2] {
    let figures = [used.map(|used| used.total.as_secs_f64()), used.map(|used| used.share)];
    figures.map(|figure| figure.map(|figure| (figure * 1e6).round() / 1e6).into())
}

fn row(view: &str, id: usize, part: &CostPart) -> Row {
    let shown_id = |id: Option<usize>| ScalarValue::Int32(id.and_then(|id| i32::try_from(id).ok()));
    let description = without_marks(&part.description());
    let mut row = vec![texts(view), shown_id(Some(id)), shown_id(part.parent), texts(part.kind), texts(description)];

    // An operator that several others read is listed below each of them. Only its first row has figures, so that sums
    // are right.
    let is_first = part.same_as.is_none();
    let operator = part.operator.as_ref().filter(|_| is_first);
    let counts = operator.map(|own| [own.rows_in, own.rows_out, own.state_rows, own.state_bytes].map(Some));
    row.extend(processor_columns(is_first.then_some(part.used)));
    row.extend(counts.unwrap_or_default().map(count));
    row.push(shown_id(part.same_as));
    row
}
