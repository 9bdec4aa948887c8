//! `daybook_quantified(operator, is_all, value, element, …)` stands for `ANY` or `ALL` over an `ARRAY[…]` until the types
//! are known. The typing pass replaces it with comparisons.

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
