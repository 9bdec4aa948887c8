//! Evaluates the SQL/JSON path language, as in `jsonb_path_query(doc, '$.items[*] ? (@.price > 10)')`. It also serves
//! the relatives of that function, and the operators `@?` and `@@`. `syntax` parses the path. Each step then passes the
//! items that it finds to a callback for the next step, so a search can end at its first result.
//!
//! In lax mode, a step that expects an object or a scalar applies to the elements of an array, a step that expects an
//! array accepts any value, and a missing member is not an error.

mod syntax;

use std::cell::Cell;
use std::cmp::Ordering;

use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;
use daybook_value::{Json, Numeric, Rounding};

use super::{is_scalar, order, parse};
use crate::error::from_external;
use crate::overloads::{Answer, Datum, FunctionTable, Row};
use crate::patterns::{Recent, cached};
use crate::work_limit::check_interruption;
use syntax::{Condition, LAST_LEVEL, Path, PathStep, Test, Value};

/// The work for one value, in steps and copied bytes. Nested filters can need exponential time.
const WORK_MAX: usize = 1 << 26;
const STEP_WORK: usize = 8;
const NUMBER_DIGITS_MAX: usize = 1000;

/// Each entry has a signature, and the code for one row. `row.text(0)` is the first argument, and `row.flag(3)` is
/// `silent`.
pub(super) const TABLE: FunctionTable = &[
    ("jsonb_path_exists(target jsonb, path text, vars jsonb = {}, silent bool = false) bool", |row| {
        Ok(run(row, &mut |scope, value| scope.exists(value))?.into())
    }),
    ("jsonb_path_match(target jsonb, path text, vars jsonb = {}, silent bool = false) bool", |row| {
        match &query(row)?[..] {
            [only] if matches!(&**only, "true" | "false" | "null") => Ok(only.parse::<bool>().ok().into()),
            _ if row.flag(3) => Ok(Datum::Null),
            _ => Err(SqlError::new(
                sqlstate::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                "the JSON path must return a single boolean",
            )),
        }
    }),
    ("jsonb_path_query(target jsonb, path text, vars jsonb = {}, silent bool = false) jsonb[]", |row| {
        Ok(query(row)?.into_iter().collect())
    }),
    ("jsonb_path_query_array(target jsonb, path text, vars jsonb = {}, silent bool = false) jsonb", |row| {
        Ok(format!("[{}]", query(row)?.join(", ")).into())
    }),
    ("jsonb_path_query_first(target jsonb, path text, vars jsonb = {}, silent bool = false) jsonb", |row| {
        Ok(query(row)?.into_iter().next().into())
    }),
];

thread_local! {
    static PATH: Recent<Path> = Recent::default();
}

enum Stop {
    /// The caller needs no more items.
    Found,
    /// A SQLSTATE and a message. A condition treats this as unknown, and `silent` suppresses it.
    Mismatch(&'static str, &'static str),
    Error(Box<SqlError>),
}

type Flow<T = ()> = Result<T, Stop>;
type Emit<'e> = &'e mut dyn FnMut(&Json<'_>) -> Flow;

/// Parses the arguments of a call, and passes the path to `evaluate`. `None` if `silent` has suppressed a mismatch.
fn run<T>(row: &Row<'_>, evaluate: &mut dyn FnMut(Scope<'_>, &Value) -> Flow<T>) -> Answer<Option<T>> {
    let root = &parse(row.text(0))?;
    let path = cached(&PATH, row.text(1), syntax::parse)?;
    let variables = &parse(row.text(2))?;
    if !matches!(variables, Json::Object(_)) {
        return Err(SqlError::invalid_parameter("the variables of a JSON path must be an object"));
    }
    let is_lax = path.is_lax;
    let work = &Cell::new(0);
    match evaluate(Scope { root, variables, current: root, last: 0, is_lax, skips_missing: is_lax, work }, &path.value)
    {
        Err(Stop::Error(error)) => Err(*error),
        Err(Stop::Mismatch(sqlstate, message)) if !row.flag(3) => {
            Err(SqlError::new(sqlstate, format!("JSON path \"{:.80}\": {message}", row.text(1))))
        }
        result => Ok(result.ok()),
    }
}

fn query(row: &Row<'_>) -> Answer<Vec<String>> {
    let mut texts = Vec::new();
    run(row, &mut |scope, value| {
        scope.items(value, &mut |item| {
            let text = item.to_string();
            scope.spend(text.len()).map(|()| texts.push(text))
        })
    })?;
    Ok(texts)
}

/// The context of an evaluation. `root` is `$`, `current` is `@`, and `last` is the last index of the array in whose
/// subscript it is used. `work` counts towards [`WORK_MAX`].
#[derive(Clone, Copy)]
struct Scope<'a> {
    root: &'a Json<'a>,
    variables: &'a Json<'a>,
    current: &'a Json<'a>,
    last: i64,
    is_lax: bool,
    /// Also set after `.**` in strict mode.
    skips_missing: bool,
    work: &'a Cell<usize>,
}

impl Scope<'_> {
    fn spend(self, bytes: usize) -> Flow {
        self.work.set(self.work.get() + STEP_WORK + bytes);
        if self.work.get() > WORK_MAX {
            Err(error(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the JSON path visits too many items; simplify it"))
        } else {
            Ok(())
        }
    }

    /// Evaluates a path expression, and calls `emit` for each item that it gives.
    fn items(self, value: &Value, emit: Emit<'_>) -> Flow {
        match value {
            Value::Root => emit(self.root),
            Value::Current => emit(self.current),
            Value::Last => emit(&Json::Number(self.last.to_string().into())),
            Value::Literal(literal) => emit(literal),
            Value::Variable(name) => emit(self.variables.field(name).ok_or_else(|| {
                error(sqlstate::UNDEFINED_OBJECT, &format!("the JSON path variable \"{name}\" does not exist"))
            })?),
            Value::Condition(condition) => emit(&self.holds(condition)?.map_or(Json::Null, Json::Bool)),
            Value::Step(input, step) => {
                let scope = Self { skips_missing: self.skips_missing || descends(input), ..self };
                let unwraps =
                    matches!(**step, PathStep::Key(_) | PathStep::AllKeys | PathStep::Filter(_) | PathStep::Numeric(_));
                self.items(input, &mut |item| {
                    self.elements(item, unwraps).iter().try_for_each(|item| scope.step(step, item, emit))
                })
            }
            Value::Arithmetic(left, operator, right) => {
                let left = self.number(left, true, sqlstate::SINGLETON_SQL_JSON_ITEM_REQUIRED)?;
                let right = self.number(right, true, sqlstate::SINGLETON_SQL_JSON_ITEM_REQUIRED)?;
                let result = match operator {
                    '+' => Ok(left.plus(&right)),
                    '-' => Ok(left.minus(&right)),
                    '*' => Ok(left.times(&right)),
                    '/' => left.divided(&right),
                    _ => left.remainder(&right),
                };
                emit(&Json::Number(
                    result
                        .map_err(|_| Stop::Mismatch(sqlstate::DIVISION_BY_ZERO, "division by zero"))?
                        .to_string()
                        .into(),
                ))
            }
        }
    }

    /// The elements of `item` if it is an array that lax mode unwraps here. Otherwise just `item`.
    fn elements<'b>(self, item: &'b Json<'b>, unwraps: bool) -> &'b [Json<'b>] {
        match item {
            Json::Array(items) if unwraps && self.is_lax => items,
            _ => std::slice::from_ref(item),
        }
    }

    fn missing(self, sqlstate: &'static str, message: &'static str) -> Flow {
        if self.skips_missing { Ok(()) } else { Err(Stop::Mismatch(sqlstate, message)) }
    }

    fn step(self, step: &PathStep, item: &Json<'_>, emit: Emit<'_>) -> Flow {
        self.spend(0)?;
        let array = if let Json::Array(items) = item {
            Some(&items[..])
        } else {
            self.is_lax.then_some(std::slice::from_ref(item))
        };
        match (step, array) {
            (PathStep::Key(key), _) => item
                .field(key)
                .map_or_else(|| self.missing(sqlstate::SQL_JSON_MEMBER_NOT_FOUND, "a key does not exist"), emit),
            (PathStep::AllKeys, _) => match item {
                Json::Object(fields) => fields.iter().try_for_each(|(_, value)| emit(value)),
                _ => self.missing(sqlstate::SQL_JSON_OBJECT_NOT_FOUND, ".* needs an object"),
            },
            (PathStep::Levels(first, last), _) => self.descend(item, *first, *last, emit),
            (PathStep::Filter(condition), _) => {
                if (Scope { current: item, ..self }).holds(condition)? == Some(true) {
                    emit(item)
                } else {
                    Ok(())
                }
            }
            (PathStep::Type, _) => emit(&Json::String(item.kind().into())),
            (PathStep::Numeric(method), _) => emit(&Json::Number(numeric(method, item)?.to_string().into())),
            (_, None) => self.missing(sqlstate::SQL_JSON_ARRAY_NOT_FOUND, "an array is expected"),
            (PathStep::Size, Some(items)) => emit(&Json::Number(items.len().to_string().into())),
            (PathStep::AllElements, Some(items)) => items.iter().try_for_each(emit),
            (PathStep::Elements(ranges), Some(items)) => ranges.iter().try_for_each(|(from, to)| {
                let scope = Self { last: items.len() as i64 - 1, ..self };
                let from = scope.index(from)?;
                let to = to.as_ref().map_or(Ok(from), |to| scope.index(to))?;
                if from < 0 || from > to || to > scope.last {
                    self.missing(sqlstate::INVALID_SQL_JSON_SUBSCRIPT, "a subscript is out of bounds")?;
                }
                (from.max(0)..=to.min(scope.last)).try_for_each(|at| emit(&items[at as usize]))
            }),
        }
    }

    /// Does not recurse, because each further `.**` would add the depth of the value to the stack.
    fn descend(self, item: &Json<'_>, first: u32, last: u32, emit: Emit<'_>) -> Flow {
        let mut open = vec![(item, 0)];
        while let Some((item, level)) = open.pop() {
            self.spend(0)?;
            // `.**{last}` selects the leaves.
            if level >= first || (first, last) == (LAST_LEVEL, LAST_LEVEL) && level > 0 && is_scalar(item) {
                emit(item)?;
            }
            match item {
                Json::Array(items) if level < last => open.extend(items.iter().rev().map(|item| (item, level + 1))),
                Json::Object(fields) if level < last => {
                    open.extend(fields.iter().rev().map(|(_, item)| (item, level + 1)))
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The items of an operand. No operator reads the contents of an array or object, so they are omitted.
    fn operands(self, value: &Value, unwraps: bool) -> Flow<Vec<Json<'static>>> {
        let mut found = Vec::new();
        self.items(value, &mut |item| {
            self.elements(item, unwraps).iter().try_for_each(|item| {
                found.push(if is_scalar(item) { item.clone().into_owned() } else { Json::Array(vec![]) });
                self.spend(if let Json::String(text) | Json::Number(text) = item { text.len() } else { 0 })
            })
        })?;
        Ok(found)
    }

    fn number(self, value: &Value, unwraps: bool, sqlstate: &'static str) -> Flow<Numeric> {
        match &self.operands(value, unwraps)?[..] {
            [number @ Json::Number(_)] => numeric("+", number),
            _ => Err(Stop::Mismatch(sqlstate, "a single number is expected")),
        }
    }

    fn index(self, value: &Value) -> Flow<i64> {
        let index = self
            .number(value, false, sqlstate::INVALID_SQL_JSON_SUBSCRIPT)?
            .round(0, Rounding::TowardZero)
            .to_string()
            .parse::<i32>()
            .ok();
        index.map(i64::from).ok_or(Stop::Mismatch(sqlstate::INVALID_SQL_JSON_SUBSCRIPT, "a subscript is out of range"))
    }

    /// Strict mode evaluates all items, because a later one can fail.
    fn exists(self, value: &Value) -> Flow<bool> {
        let mut exists = false;
        let flow = self.items(value, &mut |_| {
            exists = true;
            if self.is_lax { Err(Stop::Found) } else { self.spend(0) }
        });
        if let Err(Stop::Found) = flow { Ok(true) } else { flow.map(|()| exists) }
    }

    /// `None` is unknown.
    fn holds(self, condition: &Condition) -> Flow<Option<bool>> {
        let result = match condition {
            Condition::And(left, right) => self.either(left, right, false),
            Condition::Or(left, right) => self.either(left, right, true),
            Condition::Not(inner) => Ok(self.holds(inner)?.map(|holds| !holds)),
            Condition::IsUnknown(inner) => Ok(Some(self.holds(inner)?.is_none())),
            Condition::Exists(value) => self.exists(value).map(Some),
            Condition::Compare(left, test, right) => {
                self.any_pair(left, right, true, &|left, right| compare(left, *test, right))
            }
            Condition::StartsWith(text, start) => {
                self.any_pair(text, start, false, &|text, start| Some(string(text)?.starts_with(string(start)?)))
            }
            Condition::Matches(text, regex) => {
                let failure = Cell::new(None);
                let matches = |text: &Json<'_>, _: &Json<'_>| {
                    regex.is_match(string(text)?).map_err(|error| failure.set(Some(error))).ok()
                };
                let result = self.any_pair(text, &Value::Literal(Json::Null), false, &matches);
                failure.take().map_or(result, |error| Err(Stop::Error(from_external(&error).into())))
            }
        };
        if let Err(Stop::Mismatch(..)) = result { Ok(None) } else { result }
    }

    /// AND or OR in three-valued logic. `decisive` is the value of one operand that decides the result: false for AND,
    /// and true for OR.
    fn either(self, left: &Condition, right: &Condition, decisive: bool) -> Flow<Option<bool>> {
        let left = self.holds(left)?;
        if left == Some(decisive) {
            return Ok(left);
        }
        self.holds(right).map(|right| if right == Some(decisive) { right } else { left.and(right) })
    }

    /// Tests each item of `left` with each item of `right`. Lax mode returns true at the first true pair, and strict
    /// mode unknown at the first unknown pair. Otherwise the result is false only if all pairs are.
    fn any_pair(
        self,
        left: &Value,
        right: &Value,
        unwraps_right: bool,
        test: &dyn Fn(&Json<'_>, &Json<'_>) -> Option<bool>,
    ) -> Flow<Option<bool>> {
        let left = self.operands(left, true)?;
        let right = self.operands(right, unwraps_right)?;
        self.spend(left.len() * right.len() * STEP_WORK)?;
        let mut result = Some(false);
        for pair in left.iter().flat_map(|left| right.iter().map(move |right| test(left, right))) {
            // One test can be a regular expression over a long text.
            check_interruption().map_err(|error| Stop::Error(error.into()))?;
            match pair {
                Some(false) => {}
                _ if pair.is_some() == self.is_lax => return Ok(pair),
                _ => result = pair,
            }
        }
        Ok(result)
    }
}

fn error(sqlstate: &'static str, message: &str) -> Stop {
    Stop::Error(SqlError::new(sqlstate, message).into())
}

/// Whether the path `value` has a step `.**`.
fn descends(value: &Value) -> bool {
    matches!(value, Value::Step(input, step) if matches!(**step, PathStep::Levels(..)) || descends(input))
}

fn string<'a>(item: &'a Json<'_>) -> Option<&'a str> {
    if let Json::String(text) = item { Some(text) } else { None }
}

fn compare(left: &Json<'_>, test: Test, right: &Json<'_>) -> Option<bool> {
    if left.kind() == right.kind() {
        return is_scalar(left).then(|| test(order::key(left).cmp(&order::key(right))));
    }
    // Only != is true between null and another value.
    (*left == Json::Null || *right == Json::Null).then(|| test(Ordering::Less) && test(Ordering::Greater))
}

/// Applies a sign, or one of the methods `abs`, `floor`, `ceiling` and `double`, to `item`.
fn numeric(method: &str, item: &Json<'_>) -> Flow<Numeric> {
    let mismatch = || {
        Stop::Mismatch(
            if method.len() == 1 { sqlstate::SQL_JSON_NUMBER_NOT_FOUND } else { sqlstate::NON_NUMERIC_SQL_JSON_ITEM },
            "a number is expected",
        )
    };
    if method == "double" {
        let double = item
            .as_text()
            .and_then(|text| text.trim_matches(is_space).parse::<f64>().ok())
            .filter(|double| double.is_finite());
        let rounded =
            double.and_then(|double| format!("{double:.14e}").parse::<Numeric>().ok()).ok_or_else(mismatch)?;
        if let Json::String(_) = item {
            return Ok(rounded.trimmed());
        }
    }
    let Json::Number(_) = item else { return Err(mismatch()) };
    let digits =
        Some(item.to_string()).filter(|digits| digits.len() <= NUMBER_DIGITS_MAX && !digits.contains(['e', 'E']));
    let number: Numeric = digits
        .and_then(|digits| digits.parse().ok())
        .ok_or_else(|| error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "a number has too many digits for a JSON path"))?;
    Ok(match method {
        "-" => number.negated(),
        "abs" => number.abs(),
        "floor" => number.round(0, Rounding::Down),
        "ceiling" => number.round(0, Rounding::Up),
        _ => number,
    })
}
