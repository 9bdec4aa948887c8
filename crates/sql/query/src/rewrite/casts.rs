//! Rewrites the casts in a syntax tree where Arrow's cast would differ from PostgreSQL's.
//!
//! For example, `1.7::int` must round, and a cast to text must use PostgreSQL's output format. Types that Arrow does
//! not have, such as `uuid` or `regclass`, need a function that checks or looks up the value. Such casts become calls
//! of our own functions.
//!
//! These are `daybook_text` for the output format, `daybook_round` for rounding, and `daybook_char`, which gives a
//! padded text the type `char(n)`. `AS_VARCHAR` returns its text, and tells the later typing pass that it is a
//! `varchar`. That matters in a comparison with a `char(n)`: trailing spaces of a `varchar` do not count there, but
//! those of a `text` do.

use datafusion::sql::sqlparser::ast::{
    Array, ArrayElemTypeDef, BinaryOperator, CastKind, CharacterLength, DataType, Expr, Ident, Parens, Value,
    ValueWithSpan,
};
use daybook_function::AS_VARCHAR;

use crate::SqlError;
use crate::build::call;
use crate::typing::COMPARED_VARCHAR;

/// Rewrites `x::type` or `type '…'`. Fails for a malformed array literal or an unsupported type.
pub(super) fn checked(expr: &mut Expr) -> Result<(), SqlError> {
    // `int ARRAY` is the standard's way to write `int[]`.
    if let Expr::Cast { data_type: DataType::Array(array), .. } = expr
        && let ArrayElemTypeDef::Qualified(item, _) = array
    {
        *array = ArrayElemTypeDef::SquareBracket(item.clone(), None);
    }
    if let Expr::Cast { expr: inner, data_type: DataType::Array(_), .. } = expr
        && let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = &**inner
    {
        **inner = Expr::Array(Array { elem: super::literals::array(text)?, named: true });
    }
    // The planner would neither parse nor truncate these elements.
    if let Expr::Cast { expr: inner, data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)), .. } = expr
        && (**item == DataType::Bytea || length(item).is_some())
    {
        match &mut **inner {
            Expr::Array(array) if !array.elem.iter().any(|element| matches!(element, Expr::Array(_))) => {
                for element in &mut array.elem {
                    *element = super::synonyms::cast(element.clone(), (**item).clone());
                    rewrite(element);
                }
            }
            other if is_literal(other) => {}
            _ => {
                return Err(SqlError::unsupported(format!("only ARRAY[…] can be cast to {item}[]"))
                    .with_hint("cast each element"));
            }
        }
    }
    if let Expr::Cast { data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)), .. } = &*expr
        && let Some(function) = input_of_elements(item)
    {
        *expr = call(function, vec![expr.clone()]);
    }
    refuse_byte_as_char(expr)?;
    if let Expr::TypedString(typed) = expr
        && let Some(function) = input(&typed.data_type)
    {
        *expr = call(function, vec![Expr::Value(typed.value.clone())]);
    }
    rewrite(expr);
    Ok(())
}

/// Rewrites `text::bit(n)::bigint`, and the same with `int`. There is no other use of the type `bit`.
pub(super) fn bits_as_integer(expr: &mut Expr) {
    let Expr::Cast { expr: bits, data_type, .. } = &*expr else { return };
    let Expr::Cast { expr: text, data_type: DataType::Bit(Some(length)), .. } = &**bits else { return };
    let function = match data_type {
        DataType::Int(_) | DataType::Integer(_) | DataType::Int4(_) => "bits_as_int",
        DataType::BigInt(_) | DataType::Int8(_) => "bits_as_bigint",
        _ => return,
    };
    let value = call(function, vec![(**text).clone(), Expr::value(Value::Number(length.to_string(), false))]);
    *expr = super::synonyms::cast(value, data_type.clone());
}

/// The type `"char"` of the catalog is one byte, which a text can give as an octal escape. Here it is the first character.
fn refuse_byte_as_char(cast: &Expr) -> Result<(), SqlError> {
    let Expr::Cast { expr: inner, data_type: DataType::Custom(name, _), .. } = cast else { return Ok(()) };
    let is_letter = |text: &str| text.bytes().next().is_none_or(|first| first.is_ascii() && first != b'\\');
    let is_char = super::result_names::last(name).as_deref() == Some("char");
    let is_null = matches!(&**inner, Expr::Value(ValueWithSpan { value: Value::Null, .. }));
    if is_char && !is_null && !super::literals::string(inner).is_some_and(is_letter) {
        return Err(SqlError::unsupported("only a constant ASCII character can be cast to \"char\"")
            .with_hint("cast to char(1) or text instead"));
    }
    Ok(())
}

/// Gives the constants and parameters that `test` compares the type [`COMPARED_VARCHAR`], if they are cast to
/// `varchar`. ORMs write `code = $1::varchar` for every string. Such an operand gets no call of `AS_VARCHAR`, so the
/// typing pass recognizes it as a `varchar` by this type instead.
pub(super) fn mark_compared_varchars(test: &mut Expr) {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};

    let operands = match test {
        Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => vec![&mut **left, &mut **right],
        Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => vec![&mut **left, &mut **right],
        Expr::Between { low, high, .. } => vec![&mut **low, &mut **high],
        Expr::InList { list, .. } => list.iter_mut().collect(),
        _ => return,
    };
    for operand in operands {
        if let Expr::Cast { expr: value, data_type, .. } = operand
            && matches!(data_type, DataType::Varchar(None) | DataType::CharacterVarying(None))
            && let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(_) | Value::Placeholder(_), .. }) =
                &**value
        {
            *data_type = DataType::Custom(vec![Ident::new(COMPARED_VARCHAR)].into(), Vec::new());
        }
    }
}

/// `float8(x)` is `x::float8`.
pub(super) fn of_call(expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(function) = expr else { return Ok(()) };
    let data_type = match super::result_names::last(&function.name).as_deref() {
        Some("float4") => DataType::Real,
        Some("float8") => DataType::DoublePrecision,
        Some("int2") => DataType::SmallInt(None),
        Some("int4") => DataType::Int(None),
        Some("int8") => DataType::BigInt(None),
        _ => return Ok(()),
    };
    let Ok([value]) = <[&mut Expr; 1]>::try_from(super::arguments::values(function)) else { return Ok(()) };
    *expr = super::synonyms::cast(value.clone(), data_type);
    checked(expr)
}

/// Rewrites one cast. A cast to `oid`, which is an unsigned number of 32 bits, first converts its operand to that.
fn rewrite(expr: &mut Expr) {
    let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: inner, data_type, .. } = expr else { return };
    // Parse directly as a double, without converting to decimal first.
    if is_double(data_type)
        && let Expr::Value(value) = &mut **inner
        && let Value::Number(number, _) = &mut value.value
    {
        value.value = Value::SingleQuotedString(std::mem::take(number));
        return;
    }
    if let Some(function) = input(data_type).or_else(|| registered(data_type)) {
        let argument = std::mem::replace(&mut **inner, Expr::value(Value::Null));
        *expr = call(function, vec![argument]);
        return;
    }
    if let Some(length) = length(data_type) {
        let argument = std::mem::replace(&mut **inner, Expr::value(Value::Null));
        let is_text = matches!(&argument, Expr::Value(value) if matches!(value.value, Value::SingleQuotedString(_) | Value::Null));
        let text = if is_text { argument } else { call("daybook_text", vec![argument]) };
        let is_padded = length > 1 && matches!(data_type, DataType::Char(_) | DataType::Character(_));
        let length = Expr::value(Value::Number(length.to_string(), false));
        if is_padded {
            *expr = call("daybook_char", vec![call("rpad", vec![text, length.clone()]), length]);
        } else {
            **inner = marked_if_varchar(call("left", vec![text, length]), data_type);
        }
        return;
    }
    // A cast declares the type of a parameter, and a literal is already parsed as that type.
    if is_literal(inner) {
        return;
    }
    if is_integer(data_type) {
        let argument = std::mem::replace(&mut **inner, Expr::value(Value::Null));
        **inner = call("daybook_round", vec![argument]);
    } else if data_type.to_string().eq_ignore_ascii_case("oid") {
        **inner = super::synonyms::cast((**inner).clone(), DataType::IntUnsigned(None));
    } else if is_text(data_type) {
        let argument = std::mem::replace(&mut **inner, Expr::value(Value::Null));
        **inner = marked_if_varchar(call("daybook_text", vec![argument]), data_type);
    }
}

fn marked_if_varchar(text: Expr, data_type: &DataType) -> Expr {
    let is_varchar = matches!(data_type, DataType::Varchar(_) | DataType::CharacterVarying(_));
    if is_varchar { call(AS_VARCHAR, vec![text]) } else { text }
}

/// In VALUES, a string takes the type of a cast in the same column of another row: `VALUES ('{}'::jsonb), ('[]')`. It is not
/// cast if that could shorten or round it.
pub(super) fn cast_alike(rows: &mut [Parens<Vec<Expr>>]) {
    let columns = rows.iter().map(|row| row.content.len()).max().unwrap_or_default();
    for column in 0..columns {
        let typed = || rows.iter().filter_map(|row| row.content.get(column)).filter(|value| !is_open(value));
        let Some(named) = typed().find_map(type_of) else { continue };
        let is_common = !can_widen(&named) || typed().all(|value| type_of(value).as_ref() == Some(&named));
        for value in rows.iter_mut().filter_map(|row| row.content.get_mut(column)).filter(|value| is_open(value)) {
            let kind = match super::literals::string(value) {
                Some(text) => without_modifier(&named, text).filter(|_| is_common),
                None => Some(named.clone()),
            };
            if let Some(kind) = kind {
                *value = super::synonyms::cast(value.clone(), kind);
            }
        }
    }
}

/// Whether `value` is a constant that takes its type from its context.
fn is_open(value: &Expr) -> bool {
    matches!(value, Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(_) | Value::Null, .. }))
}

/// Whether the type reads some strings with less precision than a type to which it is converted implicitly.
fn can_widen(data_type: &DataType) -> bool {
    match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)) => can_widen(item),
        _ => matches!(data_type, DataType::Date | DataType::Timestamp(..) | DataType::Real | DataType::Float4),
    }
}

/// A type like `named` whose length or precision does not change `text`.
fn without_modifier(named: &DataType, text: &str) -> Option<DataType> {
    match named {
        DataType::Timestamp(_, zone) => Some(DataType::Timestamp(None, *zone)),
        DataType::Time(_, zone) => Some(DataType::Time(None, *zone)),
        DataType::Interval { .. } => Some(DataType::Interval { fields: None, precision: None }),
        _ => match length(named) {
            Some(length) => (text.chars().count() as u64 == length).then(|| named.clone()),
            None => (!named.to_string().contains('(')).then(|| named.clone()),
        },
    }
}

/// The type that an expression names: `x::date`, `date '…'`.
pub(super) fn type_of(expr: &Expr) -> Option<DataType> {
    match expr {
        Expr::Cast { data_type, .. } => Some(data_type.clone()),
        Expr::TypedString(typed) => Some(typed.data_type.clone()),
        _ => None,
    }
}

/// In the catalog, the type `int4[]` is called `_int4`. Drivers write the names that they have read there.
pub(super) fn catalog_array_type(expr: &mut Expr) {
    let Expr::Cast { data_type, .. } = expr else { return };
    let DataType::Custom(name, _) = data_type else { return };
    let name = super::result_names::last(name).unwrap_or_default();
    let Some(element) = name.strip_prefix('_').filter(|element| element.chars().all(char::is_alphanumeric)) else {
        return;
    };
    if let Ok(Expr::Cast { data_type: array, .. }) = crate::parse_expression(&format!("NULL::{element}[]")) {
        *data_type = array;
    }
}

/// The input function for a type that Arrow does not have.
fn input(data_type: &DataType) -> Option<&'static str> {
    match data_type {
        DataType::JSON => Some("json_in"),
        DataType::JSONB => Some("jsonb_in"),
        DataType::Uuid => Some("uuid_in"),
        DataType::Bytea => Some("bytea_in"),
        _ => None,
    }
}

fn input_of_elements(item: &DataType) -> Option<&'static str> {
    match item {
        DataType::JSON => Some("json_items"),
        DataType::JSONB => Some("jsonb_items"),
        DataType::Uuid => Some("uuid_in"),
        _ => None,
    }
}

/// The lookup function for a type that names a catalog object.
fn registered(data_type: &DataType) -> Option<&'static str> {
    let name = match data_type {
        DataType::Regclass => "regclass".to_owned(),
        DataType::Custom(name, _) => name.0.last()?.as_ident()?.value.to_lowercase(),
        _ => return None,
    };
    match name.as_str() {
        "regclass" => Some("daybook_regclass"),
        "regtype" => Some("daybook_regtype"),
        "regnamespace" => Some("daybook_regnamespace"),
        "regconfig" => Some("daybook_regconfig"),
        "regproc" | "regprocedure" | "regoper" | "regrole" => Some("daybook_text"),
        _ => None,
    }
}

/// The length limit of a string type that truncates.
fn length(data_type: &DataType) -> Option<u64> {
    match data_type {
        DataType::Char(None) | DataType::Character(None) => Some(1),
        DataType::Custom(name, _) if super::result_names::last(name).as_deref() == Some("char") => Some(1),
        DataType::Varchar(Some(length))
        | DataType::CharacterVarying(Some(length))
        | DataType::Char(Some(length))
        | DataType::Character(Some(length)) => match length {
            CharacterLength::IntegerLength { length, .. } => Some(*length),
            CharacterLength::Max => None,
        },
        _ => None,
    }
}

/// Whether `expr` is a parameter or a constant that DataFusion casts as PostgreSQL does. A boolean and a number with a
/// fraction or an exponent do not count, because they need our output format or rounding.
fn is_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Boolean(_), .. }) => false,
        Expr::Value(value) => !matches!(&value.value, Value::Number(text, _) if text.contains(['.', 'e', 'E'])),
        Expr::Nested(inner) => is_literal(inner),
        _ => false,
    }
}

fn is_double(data_type: &DataType) -> bool {
    matches!(data_type, DataType::DoublePrecision | DataType::Double(_) | DataType::Float8)
}

pub(super) fn is_integer(data_type: &DataType) -> bool {
    matches!(
        data_type,
        DataType::Int(_)
            | DataType::Integer(_)
            | DataType::BigInt(_)
            | DataType::SmallInt(_)
            | DataType::Int2(_)
            | DataType::Int4(_)
            | DataType::Int8(_)
    )
}

fn is_text(data_type: &DataType) -> bool {
    match data_type {
        DataType::Text | DataType::Varchar(None) | DataType::CharacterVarying(None) | DataType::String(None) => true,
        DataType::Custom(name, arguments) if arguments.is_empty() => {
            matches!(super::result_names::last(name).as_deref(), Some("name" | "text"))
        }
        _ => false,
    }
}
