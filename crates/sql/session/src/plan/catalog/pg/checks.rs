//! Shows the `CHECK` constraints of tables as PostgreSQL does, for psql's `\d` and for tools that compare schemas:
//! their rows in `pg_catalog.pg_constraint`, and the text that `pg_get_constraintdef` returns.

use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_table::Check;

use super::indexes::{constraint_row, numbers};
use super::oids::{Oids, hashed, int};
use crate::plan::catalog::RelationInfo;
use crate::plan::catalog::system_table::{Row, texts};

/// The text of the constraint with this `oid`, as PostgreSQL prints it. Only the pretty form omits the second pair of
/// parentheses.
pub(crate) fn check_definition(relations: &[RelationInfo], oids: &Oids, oid: i32, is_pretty: bool) -> Option<String> {
    let Check { expression, is_validated, .. } = relations
        .iter()
        .find_map(|relation| relation.checks().iter().find(|check| oid_of(oids.get(relation), check) == oid))?;
    let state = if *is_validated { "" } else { " NOT VALID" };
    Some(if is_pretty { format!("CHECK ({expression}){state}") } else { format!("CHECK (({expression})){state}") })
}

/// The row of `pg_constraint`. `table` is the OID of `relation`.
pub(super) fn check_row(relation: &RelationInfo, table: i32, check: &Check) -> Result<Row, SqlError> {
    let used = daybook_query::columns_of(&check.expression);
    let columns = relation.columns.fields().iter().zip(1..=i16::MAX).filter(|(field, _)| used.contains(field.name()));

    let columns = numbers(columns.map(|(_, number)| number))?;
    let mut row = constraint_row(relation, &check.name, oid_of(table, check), table, columns)?;
    // `constraint_row` builds the row of a key. These are the positions of the columns that differ for a `CHECK`:
    // `contype`, `convalidated`, `conindid`, `connoinherit` and `conbin`.
    let different = [
        (3, texts("c")),
        (6, ScalarValue::Boolean(Some(check.is_validated))),
        (9, int(0)),
        (17, ScalarValue::Boolean(Some(false))),
        (20, texts(format!("({})", check.expression))),
    ];
    different.into_iter().for_each(|(column, value)| row[column] = value);
    Ok(row)
}

fn oid_of(table: i32, check: &Check) -> i32 {
    hashed(&format!("check {table}"), &check.name).cast_signed()
}
