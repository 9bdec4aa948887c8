//! `pg_stat_statements_reset`, with which an administrator empties `pg_stat_statements` on this member.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Signature, SimpleScalarUDF, Volatility};
use datafusion::scalar::ScalarValue;
use daybook_auth::Resource;
use daybook_query::SqlError;

use super::external;
use crate::context::define_error::permission_denied;
use crate::plan::names::SessionNames;

const NAME: &str = "pg_stat_statements_reset";

pub(super) fn function(names: &Arc<SessionNames>) -> Arc<ScalarUDF> {
    let names = Arc::clone(names);
    // Clients receive PostgreSQL's `void` as an empty text.
    let invoke = move |_: &[ColumnarValue]| -> Result<ColumnarValue> {
        reset(&names).map_err(external)?;
        Ok(ColumnarValue::Scalar(ScalarValue::from("")))
    };

    // A volatile function is not called during planning.
    let signature = Signature::nullary(Volatility::Volatile);
    Arc::new(ScalarUDF::from(SimpleScalarUDF::new_with_signature(NAME, signature, DataType::Utf8, Arc::new(invoke))))
}

fn reset(names: &SessionNames) -> Result<(), SqlError> {
    names.at.permit_effect(NAME)?;
    let caller = &names.privileges.identity;
    caller.authorize_administrator(NAME).map_err(|denied| permission_denied(&denied))?;

    caller.audit_change(NAME, Resource::CLUSTER, None);
    names.shared.statement_statistics.reset();
    Ok(())
}
