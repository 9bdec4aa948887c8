//! Functions that return their first argument as a nullable value.
//!
//! With `daybook_optional(x)`, an empty subquery gives NULL even if its column is not nullable. `daybook_widened(x, y)` and
//! `daybook_either(x, y)` are the columns that `USING` merges in an outer and an inner join; the typing pass replaces them.

use std::sync::Arc;

use datafusion::logical_expr::{ScalarUDF, Signature, Volatility};

use super::Function;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![optional(), first_of("daybook_widened", 2), first_of("daybook_either", 2)]
}

pub(crate) fn optional() -> Arc<ScalarUDF> {
    first_of("daybook_optional", 1)
}

fn first_of(name: &'static str, count: usize) -> Arc<ScalarUDF> {
    let optional = Function::new(
        name,
        Signature::any(count, Volatility::Immutable),
        |args, _| Ok(Arc::new((*args.arg_fields[0]).clone().with_nullable(true))),
        |args, _| Ok(args.args[0].clone()),
    );
    optional.build()
}
