//! `daybook_labeled(x, label)` returns `x` unchanged.
//!
//! DataFusion identifies an expression by its name, and names a cast after its operand. So it could not group by both
//! `at::date` and `at::time`. The planner wraps such expressions in this call (`sql/query/src/rewrite/labels.rs`), and
//! the label gives each a name of its own.

use std::sync::Arc;

use datafusion::logical_expr::{ScalarUDF, Signature, Volatility};

use crate::Function;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let signature = Signature::any(2, Volatility::Immutable);
    vec![
        Function::new(
            "daybook_labeled",
            signature,
            |args, _| Ok(Arc::clone(&args.arg_fields[0])),
            |args, _| Ok(args.args[0].clone()),
        )
        .build(),
    ]
}
