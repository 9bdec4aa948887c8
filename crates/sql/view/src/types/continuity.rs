//! Decides whether a reader can continue with other columns.
//!
//! A replacement or a migration can drop, add and move columns, and change their types. Cursors ask here whether they
//! can pass such a change. `daybook plan` and the checks of a statement ask the same before the change is made.

use datafusion::arrow::datatypes::{Field, Schema};

use crate::types::columns::{has_same_type, position_of};

/// What a reader needs from a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// Any type will do, because the values are converted. This suffices for the key of a sink that looks its rows up.
    Values,
    /// The reader has a plan for this type, or has sent values of it.
    Type,
    /// Its plan can also rely on a column that has no NULL. That applies to a subscription.
    TypeAndNotNull,
}

/// Where a reader of `column` finds it in `other`, which is another version of the columns. `None` if it cannot continue.
pub(crate) fn continued_at(column: &Field, other: &Schema, need: Need) -> Option<usize> {
    let position = position_of(other, column)?;
    let found = other.field(position);
    let has_type = need < Need::Type || found.data_type() == column.data_type() && has_same_type(found, column);
    let has_no_new_nulls = need < Need::TypeAndNotNull || column.is_nullable() || !found.is_nullable();
    (has_type && has_no_new_nulls).then_some(position)
}

/// Whether a reader that passes whole rows on can continue: `later` has the same columns in the same order.
pub(crate) fn continues_with_whole_rows([earlier, later]: [&Schema; 2], need: Need) -> bool {
    let is_continued = |(position, column): (usize, &Field)| {
        continued_at(column, later, need) == Some(position) && later.field(position).name() == column.name()
    };
    let mut columns = earlier.fields().iter().map(AsRef::as_ref).enumerate();
    earlier.fields().len() == later.fields().len() && columns.all(is_continued)
}
