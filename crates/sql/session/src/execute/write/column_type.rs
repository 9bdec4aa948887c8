//! `ALTER COLUMN … TYPE`. The records stay as they are, and the table reads them with the new type.
//!
//! Invariant: each row gets the value that a cast of its old value gives. If the two types do not guarantee that, the column
//! is read once with each type, and the results are compared. The exception is [`TypeChange::follows_producers`], after
//! which a row has the value of its record.
//!
//! A *widening*, such as `int` to `bigint`, gives that guarantee. `follows_producers` is true if the change only lets a
//! table with a key read more of the values that its Kafka producers write. Such a change repairs *unfit* rows, whose
//! values did not fit the old type. So it must work while the old column cannot be read, and while views use it.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::CatalogItem;
use daybook_table::write::{assign, assigned_text};
use daybook_table::{Column, TableDefinition, TypeChange};
use daybook_text::ErrorCause;
use daybook_value::Zone;
use daybook_view::PlannedIndex;
use futures::TryStreamExt;

use super::column_default::default_value;
use super::drop_column::{store_with_other_values, users_of_column, visible_names};
use super::existing_rows::{columns_of_table, require_no_later_rows};
use super::skip_records::skip_removed_rows;
use super::unique_index::{validate_unique, validate_unique_again};
use crate::execute::session_state::SessionState;

/// `at` is the index of the column. Unless the change is a widening, the caller must validate the `CHECK` constraints.
pub(super) async fn set_type(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    at: usize,
    sql_type: &str,
) -> Result<TypeChange, SqlError> {
    let old = item.table()?;
    let create = item.create_table()?.with_column_type(at, sql_type)?;
    let new = &create.definition;
    let column = &new.columns[at];
    let change = TypeChange::of(old, at, column)?;
    let follows_producers = TypeChange::follows_producers(old, at, column);
    refuse_readers(session, item, &old.columns[at], follows_producers)?;
    default_value(session, new, at).await?;

    let mut indexes = item.indexes();
    indexes.retain(|_, index| index.parts.iter().any(|part| part.columns().contains(&column.name)));
    for index in indexes.values() {
        PlannedIndex::of_index(&new.schema(), index)?;
    }

    let hasher = RandomState::new();
    let expected = match change {
        TypeChange::DependsOnRows if !follows_producers => {
            let expected = checksum(session, old, at, Some(column), &hasher).await?;
            skip_removed_rows(session, item).await?;
            Some(expected)
        }
        TypeChange::DependsOnRows | TypeChange::Widening => None,
    };
    store_with_other_values(session, item, &create).await?;
    if let Some(expected) = expected {
        // A cast rounds 1.25 to an integer, but the record of that value cannot be read as one.
        let found = match checksum(session, new, at, None, &hasher).await {
            Err(error) if error.cause.as_deref() == Some(&ErrorCause::UnfitRow) => None,
            result => Some(result?),
        };
        if found != Some(expected) {
            let cause = "the records of some rows would have to be rewritten";
            return Err(TypeChange::refusal(&old.columns[at], column, cause));
        }
        require_no_later_rows(&session.shared, &session.at, new);
    }

    // Rounding can make values equal. So the unique indexes on the column are validated again. That also *claims* the
    // new values of the rows that the transaction has written, which means that the commit checks them against other
    // writers.
    let altered =
        session.definitions().get(&item.name).cloned().ok_or_else(|| SqlError::unknown_relation(&item.name))?;
    indexes.retain(|_, index| index.is_unique() && !column.has_type_of(&old.columns[at]));
    // Claims are hashes of values, and an integer has the same hash in each width. So after a widening of integers,
    // only the indexes with expressions need that.
    let keeps_hashes = change == TypeChange::Widening && column.data_type.is_integer();
    indexes.retain(|_, index| !keeps_hashes || index.parts.iter().any(|part| part.column().is_none()));
    for (name, index) in &indexes {
        validate_unique(session, &altered, name, index).await?;
    }
    validate_unique_again(session, &item.name).await?;
    Ok(change)
}

fn refuse_readers(
    session: &SessionState,
    table: &CatalogItem,
    column: &Column,
    only_policies: bool,
) -> Result<(), SqlError> {
    let mut readers = users_of_column(&session.definitions(), &table.name, column.id);
    readers.retain(|reader| !only_policies || reader.as_policy().is_some());
    if readers.is_empty() {
        return Ok(());
    }

    let error = SqlError::unsupported("cannot alter type of a column used by a view, a policy or a sink")
        .with_hint("drop them, change the type, and create them again");
    let visible = visible_names(&session.privileges, &readers);
    Err(if visible.is_empty() {
        error
    } else {
        error.with_detail(format!("column {} is used by {visible}", column.name))
    })
}

/// A checksum of the values of the column at the index `at`, in any order. With `cast_to`, they are first converted to
/// the type of that column, which fails if one does not fit.
async fn checksum(
    session: &mut SessionState,
    table: &TableDefinition,
    at: usize,
    cast_to: Option<&Column>,
    hasher: &RandomState,
) -> Result<u64, SqlError> {
    let zone = Zone::named(session.settings.time_zone());
    let mut sum = 0_u64;

    let mut batches = columns_of_table(session, table, &table.columns[at..=at]).await?;
    while let Some(batch) = batches.try_next().await.map_err(to_sql_error)? {
        let texts = match cast_to {
            Some(column) => assigned_text(&assign(batch.column(0), column, zone)?, column, zone)?,
            None => assigned_text(batch.column(0), &table.columns[at], zone)?,
        };
        sum = texts.iter().fold(sum, |sum, text| sum.wrapping_add(hasher.hash_one(text)));
    }
    Ok(sum)
}
