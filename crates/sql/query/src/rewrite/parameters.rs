//! Finds the types that a query declares for its parameters with casts, as in `$1::uuid`. A driver asks for these types
//! before it sends the values, and the planner needs them before it begins. This file also adds a cast where the
//! planner would misread a parameter.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, DataType, ExactNumberInfo, Expr, Query, Value, ValueWithSpan,
};
use daybook_value::NUMERIC;

use super::literals::string;
use super::synonyms;
use crate::typing::element;
use crate::walk::ast::{Pass, walk};
use crate::{SqlError, visit_expressions};

/// The types to which parameters are cast, by their numbers: `$1::uuid` says that the first is a uuid.
///
/// In PostgreSQL, the first use of a parameter decides. So in `$1 = '' OR id = $1::uuid`, it is a text, and can be empty.
pub fn cast_parameters(query: &Query) -> BTreeMap<usize, DataType> {
    let mut casts = BTreeMap::new();
    visit_expressions(&mut query.clone(), &mut |expr| {
        if let Expr::BinaryOp { left, op: BinaryOperator::Eq | BinaryOperator::NotEq, right } = expr
            && let Some(number) = number(left)
            && string(right).is_some()
        {
            casts.entry(number).or_insert(DataType::Text);
        }
        if let Expr::Cast { expr, data_type, .. } = expr
            && let Some(number) = number(expr)
            && let Some(data_type) = unbounded(data_type)
        {
            casts.entry(number).or_insert(data_type);
        }
    });
    casts
}

/// Casts each parameter that is an array of `numeric` to its own type. Without a cast, the planner takes its elements for bytes.
pub(crate) fn cast_numeric_arrays(query: &mut Query, parameters: &[Option<FieldRef>]) {
    let _ = walk(query, &mut CastNumericArrays(parameters));
}

/// Lets `x = ANY (ARRAY[$1, $2])` compare as it does with constants, if the parameters are known to be numbers. It puts them
/// in parentheses, because `quantified.rs` keeps a bare parameter in a list from which the planner can infer its type.
/// Such a list would compare a `real` with integers as `real`, and not as `double precision`.
pub(crate) fn enclose_typed_elements(query: &mut Query, parameters: &[Option<FieldRef>]) {
    let is_number = |value: &Expr| {
        let field = number(value).and_then(|number| parameters.get(number.checked_sub(1)?)?.as_ref());
        field.is_some_and(|field| field.data_type().is_numeric() || *field.data_type() == NUMERIC)
    };
    if parameters.is_empty() {
        return;
    }

    visit_expressions(query, &mut |expr| {
        let (Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. }) = expr else { return };
        let Expr::Array(array) = &mut **right else { return };
        for value in array.elem.iter_mut().chain([&mut **left]).filter(|value| is_number(value)) {
            *value = Expr::Nested(Box::new(value.clone()));
        }
    });
}

struct CastNumericArrays<'a>(&'a [Option<FieldRef>]);

impl Pass for CastNumericArrays<'_> {
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        let field = number(expr).and_then(|number| self.0.get(number.checked_sub(1)?)?.as_ref());
        if field.is_some_and(|field| *element(field.data_type()) == NUMERIC) {
            let array = ArrayElemTypeDef::SquareBracket(DataType::Numeric(ExactNumberInfo::None).into(), None);
            *expr = synonyms::cast(expr.clone(), DataType::Array(array));
        }
        ControlFlow::Continue(())
    }
}

/// The number of the parameter that `expr` is.
fn number(expr: &Expr) -> Option<usize> {
    let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = expr else { return None };
    name.strip_prefix('$')?.parse().ok()
}

/// Removes length and precision, which parameter types do not have. Returns `None` for a type such as `regclass`, whose
/// cast looks up a name, so it declares no type for the parameter.
fn unbounded(data_type: &DataType) -> Option<DataType> {
    match data_type {
        DataType::Numeric(_) | DataType::Decimal(_) | DataType::Dec(_) => {
            Some(DataType::Numeric(ExactNumberInfo::None))
        }
        DataType::Varchar(_) | DataType::CharacterVarying(_) | DataType::Char(_) | DataType::Character(_) => {
            Some(DataType::Text)
        }
        DataType::Regclass => None,
        DataType::Custom(name, _) if name.to_string().to_lowercase().contains("reg") => None,
        other => Some(other.clone()),
    }
}
