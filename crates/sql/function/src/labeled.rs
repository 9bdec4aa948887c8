//! `daybook_labeled(x, label)` returns `x`. The label gives the expression a name of its own in the plan.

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
