//! `daybook_optional(x)` returns `x` as a nullable value, so that an empty subquery gives NULL even if its column is
//! not nullable.

use std::sync::Arc;

use datafusion::logical_expr::{ScalarUDF, Signature, Volatility};

use super::Function;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![optional()]
}

pub(crate) fn optional() -> Arc<ScalarUDF> {
    let optional = Function::new(
        "daybook_optional",
        Signature::any(1, Volatility::Immutable),
        |args, _| Ok(Arc::new((*args.arg_fields[0]).clone().with_nullable(true))),
        |args, _| Ok(args.args[0].clone()),
    );
    optional.build()
}
