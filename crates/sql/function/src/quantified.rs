//! A placeholder for `x = ANY (ARRAY[a, b])` and the same with `ALL`.
//!
//! The planner turns such an expression into single comparisons, but can do so only when the types of the elements are
//! known. Until then, the plan has the call `daybook_quantified(operator, is_all, value, element, …)`. The typing pass
//! of `sql/query` replaces it, so it is never computed.
//!
//! The *typing pass* is the stage of the planner that gives each expression PostgreSQL's type and function.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::not_impl_err;
use datafusion::logical_expr::{ScalarUDF, Signature, Volatility};

use crate::Function;

pub const QUANTIFIED: &str = "daybook_quantified";

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let quantified = Function::new(
        QUANTIFIED,
        Signature::variadic_any(Volatility::Immutable),
        |_, _| Ok(Arc::new(Field::new("", DataType::Boolean, true))),
        |_, _| not_impl_err!("ANY or ALL in this part of a query"),
    );
    vec![quantified.build()]
}
