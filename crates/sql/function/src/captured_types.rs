//! Everything that a query can do with a column whose type comes from a captured database, and which Daybook stores as
//! text although it is not text.
//!
//! These are enums, `money`, ranges, `hstore`, network addresses, vectors, and the types that Daybook does not know. If they
//! were taken for text, `upper(period)` would change the case of letters. So the planner accepts only this:
//!
//! - For all of them: the comparisons that their [`Comparison`] allows, a cast to `text`, the functions that
//!   [`accepts_every_type`] names, and those whose signature has `any` or `asjson`.
//! - For a [`CapturedType`]: the operators and functions in [`TABLES`].
//!
//! A *captured* database is one whose tables a source copies into Daybook. The *typing pass* is the stage of the
//! planner that gives each expression PostgreSQL's type and function. Each row of the tables has signatures in
//! PostgreSQL's types, in which `?` lets an argument be NULL, and a closure that computes one result. The `setting` of
//! a function is a text that is fixed when its call is built, and that its closures get as their second argument.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::string::{lower, upper};
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarUDF, Signature, Volatility};
use daybook_text::SqlError;
use daybook_value::{
    Address, Bound, CapturedType, Comparison, Element, Hstore, Range, Subtype, Zone, write_json_string,
};

use crate::builder::{Call, Returns};
use crate::compared_text::{convert_array, invalid_value, marked_field};
use crate::overloads::{Answer, Datum, FunctionTable, Row};
use crate::{Function, STAND_IN, Type, external};

/// `anyrange` stands for each range type, and `anyelement` for the type of its elements.
pub(super) const TABLES: [FunctionTable; 4] = [RANGES, HSTORES, ADDRESSES, crate::vectors::TABLE];

const RANGES: FunctionTable = &[
    ("anyrange(anyelement?, anyelement?) anyrange", |row| constructed(row, "[)")),
    ("anyrange(anyelement?, anyelement?, text) anyrange", |row| constructed(row, row.text(2))),
    ("daybook_lower(anyrange) anyelement", |row| Ok(value_of(range(row, 0)?.lower()))),
    ("daybook_upper(anyrange) anyelement", |row| Ok(value_of(range(row, 0)?.upper()))),
    ("isempty(anyrange) bool", |row| Ok(range(row, 0)?.lower().is_none().into())),
    ("lower_inc(anyrange) bool", |row| Ok(range(row, 0)?.lower().is_some_and(|bound| bound.is_inclusive).into())),
    ("upper_inc(anyrange) bool", |row| Ok(range(row, 0)?.upper().is_some_and(|bound| bound.is_inclusive).into())),
    ("lower_inf(anyrange) bool", |row| Ok(range(row, 0)?.lower().is_some_and(|bound| bound.value.is_none()).into())),
    ("upper_inf(anyrange) bool", |row| Ok(range(row, 0)?.upper().is_some_and(|bound| bound.value.is_none()).into())),
    ("operator@>(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.contains(&range(row, 1)?).into())),
    ("operator<@(anyrange, anyrange) bool", |row| Ok(range(row, 1)?.contains(&range(row, 0)?).into())),
    ("operator@>(anyrange, anyelement) bool", |row| Ok(range(row, 0)?.has_element(&element(row, 1)?)?.into())),
    ("operator<@(anyelement, anyrange) bool", |row| Ok(range(row, 1)?.has_element(&element(row, 0)?)?.into())),
    ("operator&&(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.overlaps(&range(row, 1)?).into())),
    ("operator<<(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.precedes(&range(row, 1)?).into())),
    ("operator>>(anyrange, anyrange) bool", |row| Ok(range(row, 1)?.precedes(&range(row, 0)?).into())),
    ("operator&<(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.ends_no_later(&range(row, 1)?).into())),
    ("operator&>(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.begins_no_earlier(&range(row, 1)?).into())),
    ("operator-|-(anyrange, anyrange) bool", |row| Ok(range(row, 0)?.is_adjacent(&range(row, 1)?).into())),
    ("operator*(anyrange, anyrange) anyrange", |row| {
        Ok(range(row, 0)?.intersection(&range(row, 1)?).to_string().into())
    }),
    // A view compares the clock with these two times, in place of `period @> now()`.
    ("daybook_first_time(anyrange) anyelement", |row| included_time(row, range(row, 0)?.lower(), 1)),
    ("daybook_last_time(anyrange) anyelement", |row| included_time(row, range(row, 0)?.upper(), -1)),
];

const HSTORES: FunctionTable = &[
    ("hstore(text, text?) hstore", |row| {
        let value = (!row.is_null(1)).then(|| row.text(1).to_owned());
        Ok(Hstore::new(vec![(row.text(0).to_owned(), value)]).to_string().into())
    }),
    ("operator->(hstore, text) text", |row| Ok(hstore(row, 0)?.get(row.text(1)).flatten().into())),
    ("operator->(hstore, text[]) text[]", |row| {
        let pairs = hstore(row, 0)?;
        Ok(row.texts(1).into_iter().map(|key| pairs.get(key?).flatten()).collect())
    }),
    ("operator?(hstore, text) bool; exist(hstore, text) bool", |row| {
        Ok(hstore(row, 0)?.get(row.text(1)).is_some().into())
    }),
    ("defined(hstore, text) bool", |row| Ok(hstore(row, 0)?.get(row.text(1)).flatten().is_some().into())),
    ("operator?|(hstore, text[]) bool", |row| {
        let pairs = hstore(row, 0)?;
        Ok(row.texts(1).into_iter().flatten().any(|key| pairs.get(key).is_some()).into())
    }),
    ("operator?&(hstore, text[]) bool", |row| {
        let pairs = hstore(row, 0)?;
        Ok(row.texts(1).into_iter().flatten().all(|key| pairs.get(key).is_some()).into())
    }),
    ("operator@>(hstore, hstore) bool", |row| Ok(hstore(row, 0)?.contains(&hstore(row, 1)?).into())),
    ("operator<@(hstore, hstore) bool", |row| Ok(hstore(row, 1)?.contains(&hstore(row, 0)?).into())),
    ("akeys(hstore) text[]", |row| Ok(hstore(row, 0)?.pairs().map(|(key, _)| key).collect())),
    ("avals(hstore) text[]", |row| Ok(hstore(row, 0)?.pairs().map(|(_, value)| value).collect())),
    ("hstore_to_json(hstore) json; hstore_to_jsonb(hstore) jsonb", hstore_as_json),
    ("json_in(hstore) json; jsonb_in(hstore) jsonb", hstore_as_json),
];

/// A `cidr` is accepted in place of an `inet`.
const ADDRESSES: FunctionTable = &[
    ("host(inet) text", |row| Ok(address(row, 0)?.host().into())),
    ("family(inet) int", |row| Ok(i64::from(address(row, 0)?.family()).into())),
    ("masklen(inet) int", |row| Ok(i64::from(address(row, 0)?.mask_bits()).into())),
    ("network(inet) cidr", |row| Ok(address(row, 0)?.network().with_mask().into())),
    ("set_masklen(inet, int) inet", |row| Ok(with_mask_bits(row)?.to_string().into())),
    ("set_masklen(cidr, int) cidr", |row| Ok(with_mask_bits(row)?.network().with_mask().into())),
    ("operator<<(inet, inet) bool", |row| Ok((nesting(row)? == Some(Ordering::Less)).into())),
    ("operator<<=(inet, inet) bool", |row| Ok(nesting(row)?.is_some_and(Ordering::is_le).into())),
    ("operator>>(inet, inet) bool", |row| Ok((nesting(row)? == Some(Ordering::Greater)).into())),
    ("operator>>=(inet, inet) bool", |row| Ok(nesting(row)?.is_some_and(Ordering::is_ge).into())),
    ("operator&&(inet, inet) bool", |row| Ok(nesting(row)?.is_some().into())),
];

/// The functions and aggregates that count, choose, collect or print values, whatever their type.
const OF_EVERY_TYPE: &str = "any_value approx_distinct cardinality coalesce concat concat_ws count first_value \
    generate_subscripts greatest grouping lag last_value lead least make_array max min mode_of named_struct nth_value nullif \
    percentile_disc_of pg_typeof quote_literal struct";
/// The calls that the planner inserts pass their arguments on, except these. They stand for `~` and for a cast to an integer.
const OF_TEXT_OR_NUMBERS: [&str; 2] = ["daybook_matches", "daybook_round"];

/// Of the types that Daybook cannot read, these have no second spelling of a value that is in common use. So a constant can be
/// compared with the stored text. `inet4` and `inet6` are MariaDB's, and `enum` is one whose labels are unknown.
pub const COMPARED_WITH_CONSTANTS: [&str; 6] = ["bit", "enum", "inet4", "inet6", "ltree", "varbit"];

/// Whether the function or aggregate that has this name in a plan does not read its arguments as text.
pub fn accepts_every_type(function: &str) -> bool {
    OF_EVERY_TYPE.split(' ').any(|name| name == function)
        || function.starts_with("array_")
        || (function.starts_with("daybook_") && !OF_TEXT_OR_NUMBERS.contains(&function))
}

/// The name of the call that [`read_as`] makes.
pub const CAPTURED_INPUT: &str = "daybook_input";

/// The cast of a text, or of an array of texts, to the type that `comparison` describes.
pub fn read_as(comparison: &Comparison, mut value: Expr, session_zone: &str) -> Expr {
    // A client such as asyncpg encodes a parameter by the type that the server names.
    if let (Comparison::Typed(kind @ CapturedType::Vector), Expr::Placeholder(open)) = (comparison, &mut value)
        && open.field.as_ref().is_none_or(|field| field.data_type().is_string())
    {
        open.field = Some(Type::Captured(*kind).field("", session_zone));
    }

    let returns: Returns = |args, setting| marked_field(args, setting.split_once('\0').unwrap_or_default().1);
    let call: Call = |args, setting| {
        let (zone, comparison) = setting.split_once('\0').expect("the setting begins with a time zone");
        let zone = Zone::named(zone);
        let comparison = Comparison::decode(comparison).expect("the setting ends with an encoded comparison");

        let values = convert_array(&args.args[0].to_array(1)?, &|text| match &comparison {
            Comparison::Typed(kind) => Ok(kind.printed(text, zone).map_err(external)?.into()),
            Comparison::Enum(kind) if !kind.labels.is_empty() && kind.rank(text).is_none() => {
                Err(invalid_value(&comparison, text))
            }
            _ => Ok(text.into()),
        });
        match args.args[0] {
            ColumnarValue::Array(_) => values.map(ColumnarValue::Array),
            ColumnarValue::Scalar(_) => ScalarValue::try_from_array(&values?, 0).map(ColumnarValue::Scalar),
        }
    };

    // Calls that do not depend on the zone must be equal in all sessions, so that an index matches them.
    let needs_zone = *comparison == Comparison::Typed(CapturedType::Range(Subtype::Timestamptz));
    let setting = format!("{}\0{}", if needs_zone { session_zone } else { "UTC" }, comparison.encode());
    let function = Function::new(CAPTURED_INPUT, Signature::any(1, Volatility::Immutable), returns, call);
    function.with_setting(&setting).build().call(vec![value])
}

/// `lower` and `upper` as DataFusion's planner sees them, because it needs the type of a bound for `upper(period) - now()`.
/// The typing pass replaces each call by the function for ranges, or by [`change_of_case`].
pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let call: Call = |args, name| change_of_case(name).invoke_with_args(args);
    let function = |name: &'static str| {
        Function::new(name, change_of_case(name).signature().clone(), bound_or_text, call).with_setting(name).build()
    };
    vec![function("lower"), function("upper")]
}

/// DataFusion's function `lower` or `upper`.
pub fn change_of_case(name: &str) -> Arc<ScalarUDF> {
    if name == "lower" { lower() } else { upper() }
}

fn bound_or_text(args: &ReturnFieldArgs<'_>, name: &str) -> Result<FieldRef> {
    let data_type = match args.arg_fields.first().map(|field| Type::of_field(field)) {
        Some(Type::Captured(CapturedType::Range(Subtype::Numeric))) => STAND_IN,
        Some(Type::Captured(CapturedType::Range(subtype))) => Type::of_subtype(subtype).data_type("UTC"),
        _ => {
            let args = ReturnFieldArgs { arg_fields: args.arg_fields, scalar_arguments: args.scalar_arguments };
            return change_of_case(name).return_field_from_args(args);
        }
    };
    Ok(Arc::new(Field::new(name, data_type, true)))
}

fn subtype(row: &Row<'_>) -> Subtype {
    row.subtype.expect("the signature of a function of ranges has a range")
}

fn range(row: &Row<'_>, at: usize) -> Answer<Range> {
    Range::parse(subtype(row), row.text(at), row.zone)
}

fn element(row: &Row<'_>, at: usize) -> Answer<Element> {
    match subtype(row) {
        Subtype::Numeric => Subtype::Numeric.parse(row.text(at), row.zone),
        _ => Ok(Element::Whole(row.int(at))),
    }
}

fn constructed(row: &Row<'_>, brackets: &str) -> Answer {
    if !matches!(brackets, "[]" | "[)" | "(]" | "()") {
        return Err(SqlError::syntax("invalid range bound flags").with_hint("write '[]', '[)', '(]' or '()'"));
    }
    let value = |at: usize| (!row.is_null(at)).then(|| element(row, at)).transpose();
    let start = Bound::lower(value(0)?, brackets.starts_with('['))?;
    let end = Bound::upper(value(1)?, brackets.ends_with(']'))?;
    Ok(Range::new(subtype(row), start, end)?.to_string().into())
}

fn value_of(bound: Option<&Bound>) -> Datum {
    match bound.and_then(|bound| bound.value.as_ref()) {
        Some(Element::Whole(whole)) => Datum::Int(*whole),
        Some(Element::Decimal(number)) => Datum::Text(number.to_string()),
        None => Datum::Null,
    }
}

/// The outermost time that a range includes at `bound`. `inward` is 1 for a lower bound, and -1 for an upper one.
fn included_time(row: &Row<'_>, bound: Option<&Bound>, inward: i64) -> Answer {
    if !Type::of_subtype(subtype(row)).is_temporal() {
        return Err(SqlError::unsupported("only a range of dates or times can contain the clock"));
    }

    let (outermost, innermost) = if inward > 0 { (i64::MIN, i64::MAX) } else { (i64::MAX, i64::MIN) };
    Ok(Datum::Int(match bound.map(|bound| (&bound.value, bound.is_inclusive)) {
        Some((Some(Element::Whole(time)), false)) if crate::time::finite(*time).is_some() => time + inward,
        Some((Some(Element::Whole(time)), _)) => *time,
        Some(_) => outermost,
        None => innermost,
    }))
}

fn hstore(row: &Row<'_>, at: usize) -> Answer<Hstore> {
    Hstore::parse(row.text(at))
}

/// `jsonb` sorts its keys as `hstore` does, so this text is valid for both types of JSON.
fn hstore_as_json(row: &Row<'_>) -> Answer {
    let string = |text: &str| {
        let mut out = String::new();
        write_json_string(&mut out, text);
        out
    };
    let field = |(key, value): (&str, Option<&str>)| {
        format!("{}: {}", string(key), value.map_or_else(|| "null".to_owned(), string))
    };
    let fields = Vec::from_iter(hstore(row, 0)?.pairs().map(field));
    Ok(format!("{{{}}}", fields.join(", ")).into())
}

fn address(row: &Row<'_>, at: usize) -> Answer<Address> {
    Address::parse(row.text(at))
}

fn with_mask_bits(row: &Row<'_>) -> Answer<Address> {
    let changed = address(row, 0)?.with_mask_bits(row.int(1));
    changed.ok_or_else(|| SqlError::invalid_parameter(format!("invalid mask length: {}", row.int(1))))
}

/// `Less` if the first network is a part of the second. `None` if they have no address in common.
fn nesting(row: &Row<'_>) -> Answer<Option<Ordering>> {
    let first = address(row, 0)?;
    let second = address(row, 1)?;
    Ok((first.includes(second) || second.includes(first)).then(|| second.mask_bits().cmp(&first.mask_bits())))
}
