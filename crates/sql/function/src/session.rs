//! The functions that describe the server or the session, such as `version()`. PostgreSQL's drivers and tools call them
//! when they connect. Their results are fixed when the functions are registered, from the [`FunctionSettings`] of the
//! session.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, ListBuilder, StringBuilder};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Signature, Volatility};

use crate::Function;

/// The result of version(): the emulated PostgreSQL version, which clients parse, and Daybook's version.
pub const VERSION: &str = concat!("PostgreSQL 16.0 (Daybook ", env!("CARGO_PKG_VERSION"), ")");

/// The settings of a session on which the results of functions depend.
#[derive(Clone, Copy, Debug)]
pub struct FunctionSettings<'a> {
    /// An IANA name or an offset.
    pub time_zone: &'a str,
    pub user: &'a str,
    pub database: &'a str,
}

pub(super) fn functions(settings: FunctionSettings<'_>) -> Vec<Arc<ScalarUDF>> {
    vec![
        constant("version", VERSION, &[]),
        constant("current_database", settings.database, &["current_catalog"]),
        constant("current_user", settings.user, &["session_user", "user", "current_role"]),
        constant("current_schema", "public", &[]),
        constant("inet_server_addr", "127.0.0.1", &["inet_client_addr"]),
        current_schemas(),
    ]
}

fn text_field(name: &str) -> FieldRef {
    Arc::new(Field::new(name, DataType::Utf8, true))
}

/// A function without arguments that returns `value`. `with_setting` passes it to the closure, which cannot capture it.
fn constant(name: &'static str, value: &str, aliases: &[&str]) -> Arc<ScalarUDF> {
    Function::new(
        name,
        Signature::nullary(Volatility::Stable),
        |_, _| Ok(text_field("value")),
        |_, value| Ok(ColumnarValue::Scalar(ScalarValue::Utf8(Some(value.to_owned())))),
    )
    .aliased(aliases)
    .with_setting(value)
    .build()
}

fn current_schemas() -> Arc<ScalarUDF> {
    Function::new(
        "current_schemas",
        Signature::exact(vec![DataType::Boolean], Volatility::Stable),
        |_, _| Ok(Arc::new(Field::new_list("value", Field::new_list_field(DataType::Utf8, true), true))),
        |args, _| {
            let implicit = args.args[0].to_array(args.number_rows)?;
            let implicit = implicit.as_any().downcast_ref::<BooleanArray>().is_some_and(|flags| flags.value(0));
            Ok(ColumnarValue::Scalar(schemas(implicit)?))
        },
    )
    .build()
}

fn schemas(implicit: bool) -> Result<ScalarValue> {
    let mut builder = ListBuilder::new(StringBuilder::new());
    if implicit {
        builder.values().append_value("pg_catalog");
    }
    builder.values().append_value("public");
    builder.append(true);
    let list: ArrayRef = Arc::new(builder.finish());
    ScalarValue::try_from_array(&list, 0)
}
