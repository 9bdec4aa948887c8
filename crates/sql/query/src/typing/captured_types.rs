//! Gives ranges, `hstore`, network addresses and vectors their own operators, and refuses all others. Sources *capture*
//! these types from PostgreSQL. Daybook stores their values as text, with an *annotation* (a `Comparison`) in the
//! metadata of the field that names the type. `of` reads it from an expression, `marked` adds it, and `plain` converts
//! a value to ordinary text.
//!
//! DataFusion's planner sees only text. For an `hstore` column, it can plan `coalesce(attributes, '') -> 'plan'` as the
//! JSON function `jsonb_get`. This file parses `''` as an `hstore` (`read_as`), and replaces the call by the operator
//! `->` of `hstore`. It refuses `attributes LIKE 'a%'`, which would silently match the stored text.
//!
//! `Typing` (in `typing.rs`), the pass that rebuilds a plan with PostgreSQL's types, calls `captured_operation` for
//! each expression whose operands have their final types. The file `captured_types` of `daybook_function` lists the
//! signatures that each type allows.

use std::iter::once;
use std::mem::take;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::expr::{InSubquery, ScalarFunction, SetComparison, WindowFunctionDefinition};
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, LogicalPlan, Operator, TryCast, cast, when};
use daybook_function::{
    COMPARED_WITH_CONSTANTS, ComparedText, Fold, Type, accepts_every_type, bind, change_of_case, external,
    operator_function, overloaded, parameter_types, read_as, use_newer_stems,
};
use daybook_text::{SqlError, sqlstate};
use daybook_value::{CapturedType, Comparison, NUMERIC, Subtype};

use super::compared_text::{common, is_constant, marked, of, plain};
use super::constants::is_comparison;
use super::json::is_open;
use super::numbers::{Operand, convert, element, operands, type_of, with_element};
use super::repeated::check_repeatable;
use super::{Typing, expressions, refusals};

/// The functions as which the planner has read an operator, because it took an operand for JSON or for an array.
const OPERATORS: [(&str, &str); 13] = [
    ("array_has_any", "&&"),
    ("jsonb_contained", "<@"),
    ("jsonb_contains", "@>"),
    ("jsonb_delete", "-"),
    ("jsonb_exists", "?"),
    ("jsonb_exists_all", "?&"),
    ("jsonb_exists_any", "?|"),
    ("jsonb_get", "->"),
    ("jsonb_get_path", "#>"),
    ("jsonb_get_path_text", "#>>"),
    ("jsonb_get_text", "->>"),
    ("jsonb_path_match", "@@"),
    ("jsonb_subscript", "->"),
];
/// These test whether their first two arguments, or the elements of those, are equal.
const TESTING: [&str; 7] =
    ["array_has", "array_has_all", "array_has_any", "array_position", "array_positions", "array_remove_all", "nullif"];
/// The result of these consists of their arguments.
const COMBINING: [&str; 7] =
    ["array_append", "array_concat", "array_prepend", "coalesce", "greatest", "least", "make_array"];

impl Typing {
    /// Returns the final form of `expr` if it is an operation of a captured type. Otherwise it only converts operands.
    pub(super) fn captured_operation(&self, expr: &mut Expr, schema: &DFSchema) -> Result<Option<Expr>> {
        if let Some(result) = self.own_operation(expr, schema)? {
            return Ok(Some(result));
        }

        let mut found = match &*expr {
            Expr::InSubquery(InSubquery { subquery, .. }) | Expr::SetComparison(SetComparison { subquery, .. }) => {
                subquery.subquery.schema().fields().first().and_then(|field| Comparison::of_field(field))
            }
            _ => None,
        };
        expr.apply_children(|operand| {
            if found.as_ref().is_none_or(Comparison::is_text) {
                found = of(operand, schema).or(found.take());
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let Some(found) = found else { return Ok(None) };

        if !found.is_text() {
            check_operands(expr, schema)?;
            self.read_operands(expr, schema)?;
        }
        comparing_function(expr, schema)
    }

    /// Rewrites a cast to an annotated type, or an operator or a function of a captured type. `None` for anything else.
    fn own_operation(&self, expr: &mut Expr, schema: &DFSchema) -> Result<Option<Expr>> {
        match expr {
            Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
                let to =
                    target_of(field).map(|to| if let Comparison::Typed(kind) = to { self.stemmed(kind) } else { to });
                to.map(|to| self.cast(take(&mut **value), &to, field.data_type(), schema)).transpose()
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right })
                if !is_comparison(*op)
                    && (*op != Operator::StringConcat
                        || [left.as_ref(), right].iter().all(|side| may_be_of_search(side, schema)))
                    && (is_captured(left, schema) || is_captured(right, schema)) =>
            {
                self.operator(&op.to_string(), vec![take(&mut **left), take(&mut **right)], schema).map(Some)
            }
            Expr::ScalarFunction(call) => self.own_call(call, schema),
            _ => Ok(None),
        }
    }

    /// Rewrites a call of a function for captured types. `parameter_types` chooses its signature, and returns the types
    /// of the parameters and of the result.
    fn own_call(&self, call: &mut ScalarFunction, schema: &DFSchema) -> Result<Option<Expr>> {
        if matches!(call.name(), "lower" | "upper") {
            return self.bound(call, schema);
        }
        if call.name() == "length"
            && call.args.iter().any(|value| captured_type(value, schema).is_some_and(CapturedType::is_tsvector))
        {
            return self.call("daybook_lexemes", take(&mut call.args), schema).map(Some);
        }
        if let Some((_, symbol)) = OPERATORS.iter().find(|(name, _)| *name == call.name())
            && call.args.iter().take(2).any(|value| is_captured(value, schema))
        {
            let both = Vec::from_iter(take(&mut call.args).into_iter().take(2));
            return self.operator(symbol, both, schema).map(Some);
        }

        if let ("jsonb_path_match", [text, words, ..]) = (call.name(), &call.args[..])
            && !is_open(text)
            && Type::of_expr(text, schema) == Type::Text
        {
            let query = self.call("plainto_tsquery", vec![words.clone()], schema)?;
            return self.operator("@@", vec![text.clone(), query], schema).map(Some);
        }

        // A call that fits no signature yet is converted or refused later.
        let Ok(Some((wanted, result))) = parameter_types(call, schema) else { return Ok(None) };
        if !wanted.iter().chain([&result]).any(|kind| matches!(kind, Type::Captured(_))) {
            return Ok(None);
        }
        // Otherwise `name <=> 'abc'` would read both texts as vectors.
        if let Some(symbol) = call.name().strip_prefix("operator")
            && !call.args.iter().any(|value| is_captured(value, schema))
        {
            return Err(missing_operator(symbol, &call.args, schema));
        }
        self.resolve_overload(call.clone(), schema).map(Some)
    }

    /// `lower` or `upper`, which return a bound of a range, but change the case of a text.
    fn bound(&self, call: &mut ScalarFunction, schema: &DFSchema) -> Result<Option<Expr>> {
        let kind = call.args.first().and_then(|value| captured_type(value, schema));
        let Some(CapturedType::Range(subtype)) = kind else {
            call.func = change_of_case(call.name());
            return Ok(None);
        };

        let name = if call.name() == "lower" { "daybook_lower" } else { "daybook_upper" };
        let value = self.call(name, take(&mut call.args), schema)?;
        Ok(Some(if subtype == Subtype::Numeric { convert(value, &NUMERIC, schema)? } else { value }))
    }

    fn operator(&self, symbol: &str, both: Vec<Expr>, schema: &DFSchema) -> Result<Expr> {
        let name = operator_function(symbol).ok_or_else(|| missing_operator(symbol, &both, schema))?;
        self.call(name, both, schema)
    }

    fn call(&self, name: &'static str, arguments: Vec<Expr>, schema: &DFSchema) -> Result<Expr> {
        self.resolve_overload(ScalarFunction::new_udf(overloaded(name, &self.time_zone).into(), arguments), schema)
    }

    /// Chooses the signature of `call`, converts the arguments to it, records the choice (`bind`), and annotates the
    /// result. Fails if an argument has an annotated type that the parameter does not accept.
    fn resolve_overload(&self, mut call: ScalarFunction, schema: &DFSchema) -> Result<Expr> {
        if call.args.iter().any(|value| captured_type(value, schema) == Some(CapturedType::NewerTsvector)) {
            self.searches_newer_stems.set(true);
        }
        if self.has_newer_stems
            && let Some((parameters, _)) = parameter_types(&call, schema)?
        {
            refuse_older_stems(&call, schema)?;
            use_newer_stems(&mut call, &parameters);
        }

        let (wanted, result) = parameter_types(&call, schema)?.unwrap_or((Vec::new(), Type::Null));
        let name = call.name().to_owned();
        for (value, wanted) in call.args.iter_mut().zip(wanted) {
            match (wanted, of(value, schema)) {
                (Type::Captured(_), Some(Comparison::Typed(_))) => {}
                (_, Some(found)) if !found.is_text() => return Err(refused(&name, &found)),
                (Type::Captured(kind), _) if kind.is_of_search() && value.any_column_refs() => {
                    let message = format!("{name} needs a {} instead of a text", kind.name());
                    let error = SqlError::new(sqlstate::UNDEFINED_FUNCTION, message);
                    return Err(external(error.with_hint("convert it with to_tsvector or plainto_tsquery")));
                }
                (Type::Captured(kind), _) => *value = read_as(&Comparison::Typed(kind), take(value), &self.time_zone),
                _ => plain(value, schema),
            }
        }
        bind(&mut call, schema)?;

        let comparison = if let Type::Captured(kind) = result { Some(self.stemmed(kind)) } else { None };
        Ok(marked(Expr::ScalarFunction(call), comparison))
    }

    /// The annotation of a value of this type that the statement computes.
    fn stemmed(&self, kind: CapturedType) -> Comparison {
        Comparison::Typed(if self.has_newer_stems && kind.is_tsvector() { CapturedType::NewerTsvector } else { kind })
    }

    /// Casts `value` to the annotated type `to`. `data_type` is its Arrow type, which is `text` or an array of it.
    fn cast(&self, mut value: Expr, to: &Comparison, data_type: &DataType, schema: &DFSchema) -> Result<Expr> {
        use CapturedType::{Cidr, Inet, Vector};

        let given = type_of(&value, schema);
        let from = of(&value, schema);
        let is_text = element(&given).is_string() || element(&given).is_null();
        let has_same_shape = given.is_nested() == data_type.is_nested();
        match (&from, to) {
            (Some(from), _) if from.is_like(to) && has_same_shape => return Ok(value),
            (Some(Comparison::Typed(Inet)), Comparison::Typed(Cidr)) if has_same_shape => {
                return self.call("network", vec![value], schema);
            }
            (Some(Comparison::Typed(Cidr)), Comparison::Typed(Inet)) => {}
            (None, Comparison::Typed(Vector)) if given.is_nested() && !data_type.is_nested() => {
                return self.call("daybook_vector", vec![value], schema);
            }
            _ if to.is_text() || (is_text && from.as_ref().is_none_or(Comparison::is_text)) => {
                plain(&mut value, schema);
            }
            _ => {
                let message = format!("cannot cast type {} to {}", type_name(&value, schema), to.name());
                return Err(external(
                    SqlError::new(sqlstate::CANNOT_COERCE, message).with_hint("cast it to text first"),
                ));
            }
        }

        let texts = with_element(data_type, &DataType::Utf8);
        if given != texts {
            value = expressions::typed(cast(value, texts), schema)?;
        }
        Ok(read_as(to, value, &self.time_zone))
    }

    /// Converts the operands that must have one type.
    fn read_operands(&self, expr: &mut Expr, schema: &DFSchema) -> Result<()> {
        match expr {
            Expr::BinaryExpr(test) if is_comparison(test.op) => {
                self.read_compared(&mut operands([&mut *test.left, &mut *test.right], schema))
            }
            Expr::Between(test) => {
                self.read_compared(&mut operands([&mut *test.expr, &mut *test.low, &mut *test.high], schema))
            }
            Expr::InList(test) => {
                self.read_compared(&mut operands(once(&mut *test.expr).chain(&mut test.list), schema))
            }
            Expr::InSubquery(InSubquery { expr: value, subquery, .. })
            | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) => {
                let items = subquery.subquery.schema();
                let Some(column) = items.columns().into_iter().next() else { return Ok(()) };
                let mut item = Expr::Column(column);
                self.read_compared(&mut [(&mut **value, schema), (&mut item, &**items)])?;
                match item {
                    Expr::Column(_) => Ok(()),
                    _ => Err(mismatch("inet", "cidr")),
                }
            }
            Expr::Case(case) => {
                let (tests, results): (Vec<_>, Vec<_>) =
                    case.when_then_expr.iter_mut().map(|(test, then)| (&mut **test, &mut **then)).unzip();
                if let Some(value) = case.expr.as_deref_mut() {
                    self.read_compared(&mut operands(once(value).chain(tests), schema))?;
                }
                self.read_alike(&mut operands(results.into_iter().chain(case.else_expr.as_deref_mut()), schema))
            }
            Expr::ScalarFunction(call) if TESTING.contains(&call.name()) => {
                self.read_compared(&mut operands(call.args.iter_mut().take(2), schema))
            }
            Expr::ScalarFunction(call) if COMBINING.contains(&call.name()) => {
                self.read_alike(&mut operands(&mut call.args, schema))
            }
            _ => Ok(()),
        }
    }

    /// Gives compared values one type. It refuses a constant beside a type that Daybook does not know (`Unordered`),
    /// because that constant could be another spelling of a stored value, and would then be unequal to it.
    fn read_compared(&self, values: &mut [Operand<'_>]) -> Result<()> {
        let unknown = values.iter().find_map(|(value, schema)| match of(value, schema)? {
            Comparison::Unordered(name) if !COMPARED_WITH_CONSTANTS.contains(&name.as_str()) => Some(name),
            _ => None,
        });
        match unknown {
            Some(name) if values.iter().any(|(value, _)| is_constant(value)) => {
                let error = SqlError::unsupported(format!("constants of the type {name} are not supported"));
                Err(external(
                    error.with_hint("cast the column to text, and write the constant as PostgreSQL prints it"),
                ))
            }
            _ => self.read_alike(values),
        }
    }

    /// If one of `values` has a [`CapturedType`], this gives it to all of them, or fails.
    pub(super) fn read_alike(&self, values: &mut [Operand<'_>]) -> Result<()> {
        let kinds = values.iter().map(|(value, schema)| match of(value, schema) {
            Some(Comparison::Typed(kind)) => Some(kind),
            _ => None,
        });
        let kinds = Vec::from_iter(kinds);
        // `inet` is the least type, and so is chosen beside a `cidr`.
        let Some(wanted) = kinds.iter().flatten().copied().min() else { return Ok(()) };

        for ((value, schema), kind) in values.iter_mut().zip(kinds) {
            if kind == Some(wanted) || type_of(value, schema).is_null() && !matches!(**value, Expr::Placeholder(_)) {
                continue;
            }
            if !is_constant(value) && (kind, wanted) != (Some(CapturedType::Cidr), CapturedType::Inet) {
                return Err(mismatch(wanted.name(), &type_name(value, schema)));
            }
            **value = read_as(&Comparison::Typed(wanted), take(*value), &self.time_zone);
        }
        Ok(())
    }
}

pub(super) fn scans_newer_stems(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::TableScan(scan) if scan.projected_schema.fields().iter().any(|field| {
        CapturedType::of_field(field) == Some(CapturedType::NewerTsvector)
    }))
}

/// The queries of the statement would miss some words of such a column.
fn refuse_older_stems(call: &ScalarFunction, schema: &DFSchema) -> Result<()> {
    if call.args.iter().all(|value| captured_type(value, schema) != Some(CapturedType::Tsvector)) {
        return Ok(());
    }
    let message =
        "a statement cannot combine a tsvector that has the stems of PostgreSQL 18 with one that has older stems";
    Err(external(
        SqlError::unsupported(message).with_hint("search to_tsvector of the text instead of the captured tsvector"),
    ))
}

/// Refuses `expr` if it would read an operand as text although that has another type.
fn check_operands(expr: &mut Expr, schema: &DFSchema) -> Result<()> {
    let other_type = |value: &Expr| of(value, schema).filter(|found| !found.is_text());
    let refuse = |name: &str, values: &[&Expr]| match values.iter().copied().find_map(other_type) {
        Some(found) => Err(refused(name, &found)),
        None => Ok(()),
    };
    let check_call = |name: &str, values: &[Expr]| match accepts_every_type(name) {
        true => Ok(()),
        false => refuse(name, &Vec::from_iter(values)),
    };

    match expr {
        Expr::BinaryExpr(test) if is_comparison(test.op) => Ok(()),
        // Any value can be appended to a text, unless its type has an operator `||` of its own.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            let is_text = |side: &Expr| other_type(side).is_none() && !is_open(side);
            let is_printed = |side: &Expr| other_type(side).is_none_or(|found| !found.may_have_concatenation());
            let fits = is_text(left) || is_text(right) || (is_printed(left) && is_printed(right));
            if fits { Ok(()) } else { refuse("||", &[&**left, &**right]) }
        }
        Expr::BinaryExpr(other) => refuse(&other.op.to_string(), &[&*other.left, &*other.right]),
        Expr::Like(test) | Expr::SimilarTo(test) => refuse("LIKE", &[&*test.expr, &*test.pattern]),
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            let to = field.data_type();
            let is_amount = other_type(value) == Some(Comparison::Money) && to.is_numeric();
            if element(to).is_string() || is_amount { Ok(()) } else { refuse(CAST, &[&**value]) }
        }
        Expr::ScalarFunction(call) => {
            let Some((wanted, _)) = parameter_types(call, schema)? else { return check_call(call.name(), &call.args) };
            let name = call.name().to_owned();
            for (value, wanted) in call.args.iter_mut().zip(wanted) {
                match refusals::element(&wanted) {
                    Type::AnyAsJson if other_type(value) == Some(Comparison::Typed(CapturedType::Hstore)) => {
                        if type_of(value, schema).is_nested() {
                            refuse(&name, &[&*value])?;
                        }
                        *value = overloaded("hstore_to_json", "UTC").call(vec![take(value)]);
                    }
                    Type::Any | Type::AnyAsJson => {}
                    _ => refuse(&name, &[&*value])?,
                }
            }
            Ok(())
        }
        Expr::AggregateFunction(call) if Fold::of(&call.func).is_none() => {
            check_call(call.func.name(), &call.params.args)
        }
        Expr::WindowFunction(call) => match &call.fun {
            WindowFunctionDefinition::AggregateUDF(function) if Fold::of(function).is_some() => Ok(()),
            function => check_call(function.name(), &call.params.args),
        },
        _ => Ok(()),
    }
}

/// Rewrites `greatest`, `least` and `nullif` for a type that does not compare as its text does. The first two get a
/// `Sortable` form of their arguments, from which `OfSortable` recovers the chosen value. `nullif` becomes a `CASE`
/// that compares the `Key` of each, which is the same for equal values.
fn comparing_function(expr: &mut Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let Expr::ScalarFunction(call) = expr else { return Ok(None) };
    let is_nullif = call.name() == "nullif";
    if !(is_nullif || matches!(call.name(), "greatest" | "least"))
        || call.args.iter().any(|value| type_of(value, schema).is_nested())
    {
        return Ok(None);
    }
    let found = common(&operands(&mut call.args, schema));
    let Some(found) = found.filter(|found| !found.is_text() || *found == Comparison::Char) else { return Ok(None) };

    if !is_nullif {
        let sortable = take(&mut call.args).into_iter().map(|value| ComparedText::Sortable.call(&found, value));
        return Ok(Some(ComparedText::OfSortable.call(&found, call.func.call(sortable.collect()))));
    }
    let ([value, other], false) = (&call.args[..], found.is_equal_as_text()) else { return Ok(None) };
    check_repeatable(value, 2)?;
    let key = |value: &Expr| ComparedText::Key.call(&found, value.clone());
    let chosen = when(key(value).eq(key(other)).is_not_true(), value.clone()).end()?;
    Ok(Some(ComparedText::Mark.call(&found, chosen)))
}

/// The type that a cast names, if it is stored as text.
fn target_of(field: &Field) -> Option<Comparison> {
    match field.data_type() {
        DataType::List(item) => target_of(item),
        _ => Comparison::of_field(field),
    }
}

/// `None` for an array.
fn captured_type(value: &Expr, schema: &DFSchema) -> Option<CapturedType> {
    match of(value, schema)? {
        Comparison::Typed(kind) if !type_of(value, schema).is_nested() => Some(kind),
        _ => None,
    }
}

fn is_captured(value: &Expr, schema: &DFSchema) -> bool {
    captured_type(value, schema).is_some()
}

fn may_be_of_search(value: &Expr, schema: &DFSchema) -> bool {
    is_open(value) || captured_type(value, schema).is_some_and(CapturedType::is_of_search)
}

fn type_name(value: &Expr, schema: &DFSchema) -> String {
    of(value, schema).map_or_else(|| Type::of_expr(value, schema).to_string(), |found| found.name().to_owned())
}

/// What an error calls a cast.
const CAST: &str = "this cast";

/// `operation` is an operator, or the name of a function in the plan.
fn refused(operation: &str, found: &Comparison) -> DataFusionError {
    let symbol = OPERATORS.iter().find(|(name, _)| *name == operation).map(|(_, symbol)| *symbol);
    let shown = match operation {
        "daybook_matches" => "a regular expression",
        _ if operation.starts_with("daybook_") || operation.ends_with("_in") => CAST,
        _ => symbol.unwrap_or(operation.trim_start_matches("operator")),
    };
    let error = SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("{shown} does not accept {}", found.name()));
    external(error.with_hint("to use the text of the value, cast it to text"))
}

fn missing_operator(symbol: &str, both: &[Expr], schema: &DFSchema) -> DataFusionError {
    let types = Vec::from_iter(both.iter().map(|value| type_name(value, schema)));
    let message = format!("operator does not exist: {}", types.join(&format!(" {symbol} ")));
    external(
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, message).with_hint("you might need to add explicit type casts"),
    )
}

fn mismatch(one: &str, other: &str) -> DataFusionError {
    let message = format!("types {one} and {other} cannot be matched; add a cast");
    external(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}
