//! Finds the types that a query declares for its parameters with casts, as in `$1::uuid`, or by passing them to
//! functions. A driver asks for these types before it sends the values, and the planner needs them before it begins.
//! This file also adds a cast where the planner would misread a parameter.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, DataType, ExactNumberInfo, Expr, Query, Select, TableFactor, Value, ValueWithSpan,
};
use daybook_value::NUMERIC;

use super::argument_types::{conditions, typed_operands, typed_operands_in_from};
use super::literals::string;
use super::synonyms;
use crate::typing::element;
use crate::walk::ast::{Pass, walk};
use crate::{SqlError, visit_expressions};

/// The types to which parameters are cast, by their numbers: `$1::uuid` says that the first is a uuid.
///
/// In PostgreSQL, the first use of a parameter decides. So in `$1 = '' OR id = $1::uuid`, it is a text, and can be empty.
pub fn cast_parameters(query: &Query) -> BTreeMap<usize, DataType> {
    let mut declared = Declared::default();
    let _ = walk(&mut query.clone(), &mut declared);
    declared.0
}

#[derive(Default)]
struct Declared(BTreeMap<usize, DataType>);

impl Declared {
    fn add(&mut self, operands: Vec<(&mut Expr, DataType)>) -> ControlFlow<SqlError> {
        for (operand, data_type) in operands {
            if let Some((number, data_type)) = number(operand).zip(unbounded(&data_type)) {
                self.0.entry(number).or_insert(data_type);
            }
        }
        ControlFlow::Continue(())
    }
}

impl Pass for Declared {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        self.add(conditions(select.selection.iter_mut().chain(&mut select.having)))
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        self.add(typed_operands_in_from(factor))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        self.add(match expr {
            Expr::BinaryOp { left, op: BinaryOperator::Eq | BinaryOperator::NotEq, right } => {
                Vec::from_iter(string(right).map(|_| (&mut **left, DataType::Text)))
            }
            Expr::Cast { expr, data_type, .. } => vec![(expr, data_type.clone())],
            other => typed_operands(other),
        })
    }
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
pub fn number(expr: &Expr) -> Option<usize> {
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
