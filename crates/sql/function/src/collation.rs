//! The functions that the planner inserts to sort text by a collation of PostgreSQL, which is a [`Locale`].
//!
//! DataFusion compares text only by its bytes, so `Young` sorts before `adams`. For `ORDER BY name` with a collation,
//! the planner therefore sorts by [`collation_key`], whose bytes have the order of that locale. The second argument of
//! each call is the name of the locale.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringBuilder, StructArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::simplify::ExprSimplifyResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, Signature, Volatility, lit,
};
use daybook_text::sqlstate;
use daybook_value::Locale;

use crate::builder::Call;
use crate::number_casts::map_elements;
use crate::{Function, failure};

/// `value COLLATE name`. It returns the value, and the optimizer removes it.
pub const COLLATE: &str = "daybook_collate";
pub const COLLATION_KEY: &str = "collation_key";
pub const TEXT_OF_COLLATION_KEY: &str = "text_of_collation_key";

/// Arrow's offsets have 32 bits, and a key is several times as long as its text.
const BATCH_BYTES_MAX: usize = i32::MAX as usize;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let collate = Function::new(
        COLLATE,
        Signature::any(2, Volatility::Immutable),
        |args, _| Ok(Arc::clone(&args.arg_fields[0])),
        |args, _| Ok(args.args[0].clone()),
    );
    vec![collate.simplified(|mut args, _| Ok(ExprSimplifyResult::Simplified(args.swap_remove(0)))).build()]
}

/// Replaces each text in `value`, which can also be an array or a row, by its key from [`Locale::keys`].
///
/// `Locale::VERSION` changes when the keys do. It is an argument because an index or a view recognizes its stored state
/// by the names and arguments of calls.
pub fn collation_key(value: Expr, locale: Locale) -> Expr {
    let call: Call = |args, name| {
        let locale = Locale::named(name).expect("the setting is the name of a locale");
        convert(&args, &locale.keys())
    };
    let function = Function::new(COLLATION_KEY, Signature::any(3, Volatility::Immutable), same_type, call);
    function.with_setting(locale.name()).build().call(vec![value, lit(locale.name()), lit(Locale::VERSION)])
}

/// The reverse of [`collation_key`].
pub fn text_of_collation_key(key: Expr, locale: Locale) -> Expr {
    let call: Call = |args, _| convert(&args, &|key| Locale::text_of_key(key).to_owned());
    let function = Function::new(TEXT_OF_COLLATION_KEY, Signature::any(2, Volatility::Immutable), same_type, call);
    function.build().call(vec![key, lit(locale.name())])
}

fn same_type(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let given = &args.arg_fields[0];
    let kind = if given.data_type().is_null() { DataType::Utf8 } else { given.data_type().clone() };
    Ok(Arc::new(Field::new("text", kind, given.is_nullable())))
}

fn convert(args: &ScalarFunctionArgs, each: &dyn Fn(&str) -> String) -> Result<ColumnarValue> {
    let converted = |values: &ArrayRef| convert_array(&cast(values, args.return_type())?, each);
    Ok(match &args.args[0] {
        ColumnarValue::Scalar(value) if !args.return_type().is_nested() => {
            ColumnarValue::Scalar(ScalarValue::try_from_array(&converted(&value.to_array()?)?, 0)?)
        }
        values => ColumnarValue::Array(converted(&values.to_array(args.number_rows)?)?),
    })
}

fn convert_array(values: &ArrayRef, each: &dyn Fn(&str) -> String) -> Result<ArrayRef> {
    match values.data_type() {
        DataType::List(item) => map_elements(values, item, &|elements| convert_array(elements, each)),
        DataType::Struct(fields) if !fields.is_empty() => {
            let columns = values.as_struct().columns().iter().map(|column| convert_array(column, each));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            Ok(Arc::new(StructArray::try_new(fields.clone(), columns, values.nulls().cloned())?))
        }
        kind if kind.is_string() => {
            let texts = cast(values, &DataType::Utf8)?;
            let mut converted = StringBuilder::new();
            for text in texts.as_string::<i32>() {
                let text = text.map(each);
                if converted.values_slice().len() + text.as_ref().map_or(0, String::len) > BATCH_BYTES_MAX {
                    return Err(failure(
                        sqlstate::PROGRAM_LIMIT_EXCEEDED,
                        "the texts are too long to be sorted by their collation; sort by left(value, 1000), or add COLLATE \"C\"",
                    ));
                }
                converted.append_option(text);
            }
            Ok(cast(&converted.finish(), kind)?)
        }
        _ => Ok(Arc::clone(values)),
    }
}
