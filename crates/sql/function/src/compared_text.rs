//! The functions that the planner inserts for columns that are stored as text, but do not compare as text. Examples are
//! `citext`, `char(n)`, enums and text with a collation of MySQL. Such a column has a [`Comparison`].
//!
//! DataFusion compares only bytes. So for `a = b` on `citext`, the planner compares the *keys* of both sides, which are
//! their texts in lower case. [`ComparedText`] lists this conversion and the others. Each also accepts arrays.
//!
//! The comparison is stored in the metadata of the column's field. Each function gets its encoded form as `setting`, a
//! text that is fixed when the call is built.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, Signature, Volatility};
use daybook_text::sqlstate;
use daybook_value::{Address, COMPARISON_KEY, CapturedType, Comparison, EnumName, money_digits};

use crate::builder::{Call, Returns};
use crate::number_casts::map_elements;
use crate::{Function, failure};

/// A conversion of text that has a [`Comparison`].
#[derive(Clone, Copy, Debug)]
pub enum ComparedText {
    /// Gives a text the comparison.
    Mark,
    /// The cast to `text`.
    Plain,
    /// The input of a cast to a number.
    Digits,
    /// See [`Comparison::key`]. Planning fails if the type has none.
    Key,
    /// An operand of `LIKE`, for text with a collation.
    Like,
    /// The key followed by the value, for `min` and `max`.
    Sortable,
    /// The reverse of `Sortable`.
    OfSortable,
}

type Convert = for<'v> fn(&Comparison, &'v str) -> Option<Cow<'v, str>>;

impl ComparedText {
    pub fn call(self, comparison: &Comparison, value: Expr) -> Expr {
        let unchanged: Call = |args, _| args.args[0].cast_to(args.return_type(), None);
        let key: Call = |args, setting| convert(&args, setting, |comparison, text| comparison.key(text));

        let (name, returns, call): (_, Returns, Call) = match self {
            Self::Mark => ("daybook_compared_as", marked_field, unchanged),
            Self::Plain if *comparison == Comparison::Char => ("unpadded_text", plain_field, key),
            Self::Plain if *comparison == Comparison::Typed(CapturedType::Inet) => {
                ("address_text", plain_field, |args, setting| {
                    convert(&args, setting, |_, text| Some(Address::parse(text).ok()?.with_mask().into()))
                })
            }
            Self::Plain => ("plain_text", plain_field, unchanged),
            Self::Digits => ("money_digits", plain_field, |args, setting| {
                convert(&args, setting, |_, text| Some(money_digits(text).into()))
            }),
            Self::Key => ("text_key", key_field, key),
            Self::Like => ("like_text", plain_field, |args, setting| {
                convert(&args, setting, |comparison, text| Some(comparison.collation()?.like_text(text).into()))
            }),
            Self::Sortable => ("sortable_text", key_field, |args, setting| {
                convert(&args, setting, |comparison, text| {
                    Some(format!("{}\0{text}", comparison.key(text)?.replace('\0', "\u{1}")).into())
                })
            }),
            Self::OfSortable => ("daybook_text_of_sortable", marked_field, |args, setting| {
                convert(&args, setting, |_, text| Some(text.split_once('\0')?.1.into()))
            }),
        };
        let function = Function::new(name, Signature::any(1, Volatility::Immutable), returns, call);
        function.with_setting(&comparison.encode()).build().call(vec![value])
    }

    /// If `value` computes the key of an enum without knowing its labels: the kind of that call, and the enum.
    pub fn lacking_labels(value: &Expr) -> Option<(Self, EnumName)> {
        let Expr::ScalarFunction(call) = value else { return None };
        let conversion = match call.name() {
            "text_key" => Self::Key,
            "sortable_text" => Self::Sortable,
            _ => return None,
        };
        match Comparison::decode(&call.func.inner().downcast_ref::<Function>()?.setting)? {
            Comparison::Enum(kind) if kind.labels.is_empty() => Some((conversion, kind.name?)),
            _ => None,
        }
    }
}

/// The error for an expression that would not compare values as their database does.
pub fn comparison_refused(comparison: &Comparison) -> DataFusionError {
    let message = match comparison {
        other if other.name() == "enum" && other.is_unordered() => {
            "the order of this enum or set is unknown; use array_position(ARRAY['first', …], value::text)".to_owned()
        }
        other => format!(
            "this comparison of {} values is not supported; to compare their texts, cast them to text",
            other.name()
        ),
    };
    failure(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

fn plain_field(args: &ReturnFieldArgs<'_>, _: &str) -> Result<FieldRef> {
    let given = &args.arg_fields[0];
    let kind = if let list @ DataType::List(_) = given.data_type() { list.clone() } else { DataType::Utf8 };
    Ok(Arc::new(Field::new("text", kind, true)))
}

pub(super) fn marked_field(args: &ReturnFieldArgs<'_>, setting: &str) -> Result<FieldRef> {
    let field = Arc::unwrap_or_clone(plain_field(args, setting)?);
    Ok(Arc::new(field.with_metadata([(COMPARISON_KEY, setting)])))
}

fn key_field(args: &ReturnFieldArgs<'_>, setting: &str) -> Result<FieldRef> {
    match Comparison::decode(setting) {
        Some(comparison) if comparison.is_unordered() => Err(comparison_refused(&comparison)),
        _ => plain_field(args, setting),
    }
}

fn convert(args: &ScalarFunctionArgs, setting: &str, each: Convert) -> Result<ColumnarValue> {
    let comparison = Comparison::decode(setting).expect("the setting is an encoded comparison");
    let values = args.args[0].to_array(args.number_rows)?;
    let converted =
        convert_array(&values, &|text| each(&comparison, text).ok_or_else(|| invalid_value(&comparison, text)));
    converted.map(ColumnarValue::Array)
}

pub(super) fn convert_array(values: &ArrayRef, each: &dyn Fn(&str) -> Result<Cow<'_, str>>) -> Result<ArrayRef> {
    if let DataType::List(item) = values.data_type() {
        return map_elements(values, item, &|elements| Ok(cast(&convert_array(elements, each)?, item.data_type())?));
    }

    let texts = cast(values, &DataType::Utf8)?;
    let converted = texts.as_string::<i32>().iter().map(|text| text.map(each).transpose());
    Ok(Arc::new(converted.collect::<Result<StringArray>>()?))
}

/// The error for a text that is not a value of its type. An enum has `ranks` only in the plan of a view that stores its
/// keys.
pub(super) fn invalid_value(comparison: &Comparison, text: &str) -> DataFusionError {
    match comparison {
        // The label can have been added after the query was planned. A materialized view stores an ordinary error with
        // its row, until the retraction of that row fails in the same way. But once the label is known, the retraction
        // would succeed, and the error would stay. With this SQLSTATE, the view stops instead, and continues when it is
        // planned with the label.
        Comparison::Enum(kind) if !kind.ranks.is_empty() => failure(
            sqlstate::CANNOT_CONNECT_NOW,
            format!("the enum did not have the label \"{text:.80}\" when the query was planned"),
        ),
        _ => failure(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("invalid input value for {}: \"{text:.80}\"", comparison.name()),
        ),
    }
}
