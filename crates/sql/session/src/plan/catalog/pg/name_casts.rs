//! Casts to `regclass`, `regnamespace` and `regtype`, where the result must be a name or an array.
//!
//! In PostgreSQL, such a value is an OID that is printed as a name. In Daybook, the cast of a name gives an OID, and
//! that of an OID gives a name. So where a query prints the cast of a name, it needs a second cast.
//!
//! For example, `'orders'::regclass::text` becomes `'orders'::regclass::regclass::text`. The first cast gives the OID,
//! and the second one its name.

use datafusion::sql::sqlparser::ast::{
    Array, ArrayElemTypeDef, BinaryOperator, DataType, Expr, Query, SelectItem, SetExpr, Value, ValueWithSpan,
};
use daybook_query::{build, visit_expressions};
use daybook_value::array_elements;

pub(crate) fn complete_name_casts(query: &mut Query) {
    visit_expressions(query, &mut |expr| match expr {
        Expr::BinaryOp { left, op: BinaryOperator::StringConcat, right } => {
            print_as_name(left);
            print_as_name(right);
        }
        Expr::Cast { expr: value, data_type: DataType::Text, .. } => print_as_name(value),
        Expr::AnyOp { right, .. } => cast_each_type(right),
        _ => {}
    });

    let SetExpr::Select(select) = &mut *query.body else { return };
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. } = item
            && name_cast(value).is_some_and(|(name, to)| *to != DataType::Regclass || is_serial_sequence(name))
        {
            print_as_name(value);
        }
    }
}

fn print_as_name(value: &mut Expr) {
    if let Some((_, to)) = name_cast(value).filter(|(name, _)| string(name).is_some() || is_serial_sequence(name)) {
        *value = build::cast(value.clone(), to.clone());
    }
}

/// `'{int,int8}'::regtype[]` becomes `ARRAY['int'::regtype, 'int8'::regtype]`.
fn cast_each_type(array: &mut Expr) {
    let Expr::Cast { expr, data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)), .. } = &*array else {
        return;
    };
    let text = string(expr).filter(|_| item.to_string().eq_ignore_ascii_case("regtype"));
    let Some(names) = text.and_then(|text| array_elements(text).ok()).filter(|names| !names.is_empty()) else { return };

    let names = names.into_iter().map(|name| Expr::value(name.map_or(Value::Null, Value::SingleQuotedString)));
    let elem = names.map(|name| build::cast(name, DataType::clone(item))).collect();
    *array = Expr::Array(Array { elem, named: true });
}

/// The operand and the type of a cast to `regclass` or `regnamespace`.
fn name_cast(value: &Expr) -> Option<(&Expr, &DataType)> {
    let Expr::Cast { expr, data_type, .. } = value else { return None };
    let is_schema =
        matches!(data_type, DataType::Custom(name, _) if name.to_string().to_lowercase().ends_with("regnamespace"));
    (is_schema || *data_type == DataType::Regclass).then_some((&**expr, data_type))
}

fn is_serial_sequence(value: &Expr) -> bool {
    let Expr::Function(call) = value else { return false };
    let name = call.name.0.last().and_then(|part| part.as_ident());
    name.is_some_and(|name| name.value.eq_ignore_ascii_case("pg_get_serial_sequence"))
}

fn string(value: &Expr) -> Option<&str> {
    let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = value else { return None };
    Some(text)
}
