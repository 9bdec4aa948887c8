//! Small functions that the planner inserts around subqueries and joins. Most return one of their arguments unchanged,
//! but declare that it can be NULL, so that the optimizer draws no wrong conclusion from a `NOT NULL` column.
//!
//! With `daybook_optional(x)`, an empty subquery gives NULL even if its column is not nullable. `daybook_widened(x, y)` and
//! `daybook_either(x, y)` are the columns that `USING` merges in an outer and an inner join; the typing pass replaces them.
//! `daybook_single_row(rows, x)` is the value of a correlated subquery that could have several rows. `daybook_single_outer_row(rows)`
//! makes a similar check of the outer rows.
//!
//! The *typing pass* is the stage of the planner that gives each expression PostgreSQL's type and function.

use std::sync::Arc;

use datafusion::arrow::compute::{cast, max};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::cast::as_int64_array;
use datafusion::common::{exec_err, not_impl_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Signature, Volatility};

use crate::Function;

/// A function whose result has no type. It hides the type of its argument from the planner, and is removed after planning.
pub const UNTYPED: &str = "daybook_untyped";

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![optional(), first_of("daybook_widened", 2), first_of("daybook_either", 2), untyped()]
}

pub fn optional() -> Arc<ScalarUDF> {
    first_of("daybook_optional", 1)
}

pub fn single_row() -> Arc<ScalarUDF> {
    let single_row = Function::new(
        "daybook_single_row",
        Signature::any(2, Volatility::Immutable),
        |args, _| Ok(Arc::new((*args.arg_fields[1]).clone().with_nullable(true))),
        |args, _| {
            if max(as_int64_array(&args.args[0].to_array(args.number_rows)?)?) > Some(1) {
                return exec_err!("more than one row returned by a subquery used as an expression");
            }
            Ok(args.args[1].clone())
        },
    );
    single_row.build()
}

/// The function that prevents outer rows from sharing one result of a subquery with random values. It takes the number
/// of such rows, fails if that exceeds one, and otherwise returns true.
pub fn single_outer_row() -> Arc<ScalarUDF> {
    let single_outer_row = Function::new(
        "daybook_single_outer_row",
        Signature::any(1, Volatility::Immutable),
        |_, _| Ok(Arc::new(Field::new("", DataType::Boolean, false))),
        |args, _| {
            if max(as_int64_array(&args.args[0].to_array(args.number_rows)?)?) > Some(1) {
                return not_impl_err!(
                    "a correlated subquery cannot compute random values for several outer rows with equal values; \
                     make it refer to a unique column, or call the function in the outer query"
                );
            }
            Ok(ColumnarValue::Scalar(true.into()))
        },
    );
    single_outer_row.build()
}

fn untyped() -> Arc<ScalarUDF> {
    let untyped = Function::new(
        UNTYPED,
        Signature::any(1, Volatility::Immutable),
        |_, _| Ok(Arc::new(Field::new("", DataType::Null, true))),
        |_, _| not_impl_err!("this form of a recursive query is not supported"),
    );
    untyped.build()
}

fn first_of(name: &'static str, count: usize) -> Arc<ScalarUDF> {
    let optional = Function::new(
        name,
        Signature::any(count, Volatility::Immutable),
        |args, _| Ok(Arc::new((*args.arg_fields[0]).clone().with_nullable(true))),
        |args, _| match args.return_type() {
            // A single list loses the annotation of its elements, such as `uuid`, when it is repeated for each row.
            kind @ DataType::List(item) if !item.metadata().is_empty() => {
                Ok(ColumnarValue::Array(cast(&args.args[0].to_array(args.number_rows)?, kind)?))
            }
            _ => Ok(args.args[0].clone()),
        },
    );
    optional.build()
}
