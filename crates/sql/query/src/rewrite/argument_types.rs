//! The types that PostgreSQL's functions and conditions give to a parameter among their operands, as `left(name, $1)` makes
//! `$1` an integer. A function with a signature in `daybook-function` types its parameters itself, so only the others are
//! here.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArguments, ObjectName, TableFactor,
    TableFunctionArgs, TimezoneInfo, UnaryOperator, Value,
};

use super::literals::string;
use super::result_names::last;
use super::set_returning_functions::is_number;
use super::{arguments, casts};
use crate::SqlError;
use crate::walk::ast::Pass;

/// `None` stands for an argument that is a text, or whose type follows from the other arguments.
type Signature = &'static [Option<DataType>];

const INT: Option<DataType> = Some(DataType::Int(None));
const BIGINT: Option<DataType> = Some(DataType::BigInt(None));
const DOUBLE: Option<DataType> = Some(DataType::DoublePrecision);
const BOOLEAN: Option<DataType> = Some(DataType::Boolean);
const NUMERIC: Option<DataType> = Some(DataType::Numeric(ExactNumberInfo::None));
const INTERVAL: Option<DataType> = Some(DataType::Interval { fields: None, precision: None });

/// The operands of `expr` that have a fixed type, each with that type.
pub(super) fn typed_operands(expr: &mut Expr) -> Vec<(&mut Expr, DataType)> {
    let (operands, types): (Vec<&mut Expr>, Vec<Option<DataType>>) = match expr {
        Expr::Function(function) => {
            let arguments =
                if let FunctionArguments::List(list) = &mut function.args { &mut list.args[..] } else { &mut [] };
            let mut operands = typed_arguments(&function.name, arguments);
            operands.extend(conditions(function.filter.as_deref_mut()));
            return operands;
        }
        Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
            return conditions([&mut **left, right]);
        }
        Expr::UnaryOp { op: UnaryOperator::Not, expr }
        | Expr::IsTrue(expr)
        | Expr::IsNotTrue(expr)
        | Expr::IsFalse(expr)
        | Expr::IsNotFalse(expr) => return conditions([&mut **expr]),
        Expr::Case { operand: None, conditions: branches, .. } => {
            return conditions(branches.iter_mut().map(|branch| &mut branch.condition));
        }
        // `substring(text FROM $1)` without a number is the form with a pattern.
        Expr::Substring { substring_from, substring_for, shorthand, .. } => {
            let operands =
                Vec::from_iter([substring_from, substring_for].into_iter().flatten().map(|each| &mut **each));
            let has_positions = *shorthand || operands.iter().any(|operand| is_number(operand));
            (operands, if has_positions { vec![INT, INT] } else { Vec::new() })
        }
        Expr::Overlay { overlay_from, overlay_for, .. } => {
            ([overlay_from].into_iter().chain(overlay_for).map(|each| &mut **each).collect(), vec![INT, INT])
        }
        Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } => (vec![expr], vec![DOUBLE]),
        _ => return Vec::new(),
    };
    paired(operands, types)
}

/// The same for a function in FROM.
pub(super) fn typed_operands_in_from(factor: &mut TableFactor) -> Vec<(&mut Expr, DataType)> {
    match factor {
        TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), .. }
        | TableFactor::Function { name, args, .. } => typed_arguments(name, args),
        _ => Vec::new(),
    }
}

/// Reads a string constant as a number where a function takes an integer. A driver that writes the values of parameters
/// into the statement sends `left(name, '2')`.
pub(super) struct QuotedIntegers;

impl Pass for QuotedIntegers {
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        unquote(typed_operands_in_from(factor))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        unquote(typed_operands(expr))
    }
}

fn unquote(operands: Vec<(&mut Expr, DataType)>) -> ControlFlow<SqlError> {
    for (operand, _) in operands.into_iter().filter(|(_, kind)| casts::is_integer(kind)) {
        if let Some(number) = string(operand).and_then(|text| text.trim_ascii().parse::<i64>().ok()) {
            *operand = Expr::value(Value::Number(number.to_string(), false));
        }
    }
    ControlFlow::Continue(())
}

pub(super) fn conditions<'a>(all: impl IntoIterator<Item = &'a mut Expr>) -> Vec<(&'a mut Expr, DataType)> {
    all.into_iter().map(|condition| (condition, DataType::Boolean)).collect()
}

fn typed_arguments<'a>(function: &ObjectName, all: &'a mut [FunctionArg]) -> Vec<(&'a mut Expr, DataType)> {
    let name = last(function).unwrap_or_default();
    let operands = arguments::unnamed(all);
    let types =
        if name == "generate_series" { of_series(&operands) } else { signature(&name, operands.len()).to_vec() };
    paired(operands, types)
}

fn paired(operands: Vec<&mut Expr>, types: Vec<Option<DataType>>) -> Vec<(&mut Expr, DataType)> {
    operands.into_iter().zip(types).filter_map(|(operand, kind)| Some((operand, kind?))).collect()
}

fn signature(name: &str, arguments: usize) -> Signature {
    match (name, arguments) {
        ("left" | "right" | "lpad" | "rpad" | "repeat", _) => &[None, INT],
        ("array_length" | "array_lower" | "array_upper" | "generate_subscripts", _) => &[None, INT],
        ("lag" | "lead" | "nth_value", _) => &[None, INT],
        ("split_part" | "array_position", _) => &[None, None, INT],
        ("width_bucket", 4) => &[None, None, None, INT],
        ("chr" | "ntile" | "pg_cancel_backend" | "pg_terminate_backend", _) => &[INT],
        ("round" | "trunc", 2) => &[NUMERIC, INT],
        ("abs" | "cbrt" | "ceiling" | "exp" | "ln" | "log" | "log10" | "round" | "sign" | "sqrt" | "trunc", 1) => {
            &[DOUBLE]
        }
        ("acos" | "asin" | "atan" | "atan2" | "cos" | "cot" | "degrees" | "radians" | "sin" | "tan", _) => {
            &[DOUBLE, DOUBLE]
        }
        ("percentile_cont" | "percentile_disc" | "pg_sleep" | "to_timestamp", 1) => &[DOUBLE],
        ("set_config", _) => &[None, None, BOOLEAN],
        ("setval", _) => &[None, BIGINT, BOOLEAN],
        (_, 1) if is_advisory_lock(name) => &[BIGINT],
        (_, 2) if is_advisory_lock(name) => &[INT, INT],
        _ => &[],
    }
}

/// The bounds of a series have the type that one of them shows.
fn of_series(operands: &[&mut Expr]) -> Vec<Option<DataType>> {
    let shown = |bound: &&mut Expr| match &**bound {
        Expr::Function(function) if matches!(last(&function.name).as_deref(), Some("now" | "current_timestamp")) => {
            Some(DataType::Timestamp(None, TimezoneInfo::WithTimeZone))
        }
        bound if is_number(bound) => {
            if bound.to_string().parse::<i32>().is_ok() {
                INT
            } else {
                BIGINT
            }
        }
        bound => casts::type_of(bound),
    };

    match operands.iter().take(2).find_map(shown) {
        Some(DataType::Date) => {
            let time = Some(DataType::Timestamp(None, TimezoneInfo::WithTimeZone));
            vec![time.clone(), time, INTERVAL]
        }
        time @ Some(DataType::Timestamp(..)) => vec![time.clone(), time, INTERVAL],
        None if operands.len() == 2 || operands.get(2).is_some_and(|step| is_number(step)) => vec![BIGINT; 2],
        bound => vec![bound; 3],
    }
}

fn is_advisory_lock(name: &str) -> bool {
    name.starts_with("pg_advisory_") || name.starts_with("pg_try_advisory_")
}
