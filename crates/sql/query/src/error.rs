//! Converts the errors of DataFusion and Arrow into errors with PostgreSQL's SQLSTATE codes.
//!
//! Drivers and applications react to the code, such as 42703 for an unknown column. DataFusion has only a few kinds of
//! errors, so many are recognized by their text. Messages also lose what would confuse a user: internal names, printed
//! syntax trees and Arrow's names of types.

mod type_names;

use std::io::{self, ErrorKind};

use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};
use daybook_text::sqlstate;

use crate::SqlError;
use crate::rewrite::without_marks;
pub use type_names::with_sql_types;

/// Occurs in the names of the columns and relations that the planner adds. A message must not show them.
const INTERNAL_PREFIX: &str = "daybook_";

/// Converts an error of DataFusion or Arrow. A [`SqlError`] that is wrapped in it keeps its code.
///
/// `without_marks` removes the invisible suffixes with which the planner has made repeated names unique.
pub fn to_sql_error(error: impl Into<DataFusionError>) -> SqlError {
    let error = from_datafusion(&error.into());
    SqlError { message: without_marks(&error.message), hint: error.hint.as_deref().map(without_marks), ..error }
}

fn from_datafusion(error: &DataFusionError) -> SqlError {
    match error {
        DataFusionError::External(inner) => match inner.downcast_ref::<SqlError>() {
            Some(own) => own.clone(),
            None => match inner.downcast_ref::<DataFusionError>() {
                Some(nested) => from_datafusion(nested),
                None => SqlError::internal(inner.to_string()),
            },
        },
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => from_datafusion(inner),
        DataFusionError::Shared(inner) => from_datafusion(inner),
        DataFusionError::Collection(errors) => match errors.first() {
            Some(first) => from_datafusion(first),
            None => SqlError::internal("the query failed"),
        },
        DataFusionError::SchemaError(error, _) => from_schema(error),
        DataFusionError::ArrowError(error, _) => from_arrow(error),
        DataFusionError::SQL(error, _) => SqlError::syntax(strip(&error.to_string())),
        DataFusionError::NotImplemented(message)
            if message.starts_with("Unsupported LIMIT") || message.starts_with("Unsupported OFFSET") =>
        {
            SqlError::unsupported("LIMIT and OFFSET must be constants or parameters")
                .with_hint("filter on row_number() OVER (ORDER BY …) instead")
        }
        DataFusionError::NotImplemented(message) if message.contains("OuterReferenceColumn") => {
            SqlError::unsupported("this form of correlated subquery is not supported yet").with_hint(
                "rewrite it as a join; for the first rows of each group, filter on row_number() OVER (PARTITION BY …)",
            )
        }
        DataFusionError::NotImplemented(message) if message.starts_with("unnest() does not support null") => {
            SqlError::new(sqlstate::INDETERMINATE_DATATYPE, "the argument of unnest has no type")
                .with_hint("add a cast, as in unnest($1::integer[])")
        }
        DataFusionError::NotImplemented(message) => SqlError::unsupported(strip(message)),
        DataFusionError::ResourcesExhausted(message) => {
            SqlError::new(sqlstate::OUT_OF_MEMORY, "the query exceeds its memory limit")
                .with_detail(strip(message))
                .with_hint(
                    "make it smaller (a filter, a LIMIT, fewer groups), or keep the result as a materialized view",
                )
        }
        DataFusionError::IoError(cause) if cause.kind() == ErrorKind::StorageFull => disk_full(cause),
        DataFusionError::Plan(message) => from_plan(&strip(message)),
        DataFusionError::Execution(message) => from_execution(&strip(message)),
        // The rest of the message explains how to report a DataFusion bug.
        DataFusionError::Internal(message) => {
            let what = message.split("This issue was likely caused").next().unwrap_or_default();
            SqlError::internal(strip(what).trim().trim_end_matches('.'))
        }
        other => match strip(&other.to_string()) {
            message if message.contains("function") && message.contains("coerce") => {
                SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
            }
            message => SqlError::internal(message),
        },
    }
}

fn from_schema(error: &SchemaError) -> SqlError {
    match error {
        SchemaError::FieldNotFound { field, valid_fields } => {
            let mut error =
                SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("column \"{}\" does not exist", field.flat_name()));
            let names = valid_fields.iter().map(|column| column.name.as_str());
            let names: Vec<_> = names.filter(|name| !name.contains(INTERNAL_PREFIX)).collect();
            if let Some(near) = nearest(&field.name, &names) {
                error = error.with_hint(format!("perhaps you meant the column \"{near}\""));
            } else if !names.is_empty() {
                let some: Vec<_> = names.iter().take(16).copied().collect();
                error = error.with_hint(format!("the available columns are {}", some.join(", ")));
            }
            error
        }
        SchemaError::AmbiguousReference { field } => SqlError::new(
            sqlstate::AMBIGUOUS_COLUMN,
            format!("column reference \"{}\" is ambiguous", field.flat_name()),
        ),
        SchemaError::DuplicateQualifiedField { name, .. } | SchemaError::DuplicateUnqualifiedField { name } => {
            SqlError::new(sqlstate::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
                .with_hint("give one of them another name with AS")
        }
    }
}

/// The name in `names` within one or two edits of `name`.
pub(crate) fn nearest<'a>(name: &str, names: &[&'a str]) -> Option<&'a str> {
    let close = |other: &&&str| {
        other.eq_ignore_ascii_case(name)
            || (name.len() > 3 && distance(&name.to_lowercase(), &other.to_lowercase()) <= 2)
    };
    names.iter().find(close).copied()
}

fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().take(64).collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().take(64).enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(x != *y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

fn disk_full(cause: &io::Error) -> SqlError {
    SqlError::new(sqlstate::DISK_FULL, format!("the query cannot write a file: {cause}"))
        .with_hint("free space on the disk, or make the query smaller")
}

fn from_arrow(error: &ArrowError) -> SqlError {
    match error {
        ArrowError::DivideByZero => SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"),
        ArrowError::ArithmeticOverflow(message) => {
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {message}"))
        }
        ArrowError::ComputeError(message) if message.contains("overflow on abs") => {
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range")
        }
        ArrowError::CastError(message) | ArrowError::ParseError(message) => cast(&strip(message)),
        ArrowError::ExternalError(inner) => match inner.downcast_ref::<DataFusionError>() {
            Some(nested) => from_datafusion(nested),
            None => match inner.downcast_ref::<SqlError>() {
                Some(own) => own.clone(),
                None => SqlError::internal(inner.to_string()),
            },
        },
        ArrowError::InvalidArgumentError(message) if message.contains("too large to store in a Decimal") => {
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, strip(message))
        }
        ArrowError::OffsetOverflowError(_) => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the values of one column exceed 2 GiB in a batch of rows")
                .with_hint("select only the parts of the large values that you need")
        }
        ArrowError::MemoryError(message) => SqlError::new(sqlstate::OUT_OF_MEMORY, strip(message)),
        ArrowError::IoError(_, cause) if cause.kind() == ErrorKind::StorageFull => disk_full(cause),
        ArrowError::NotYetImplemented(message) => SqlError::unsupported(strip(message)),
        other => SqlError::internal(strip(&other.to_string())),
    }
}

fn cast(message: &str) -> SqlError {
    if let Some(error) = integer_out_of_range(message) {
        return error;
    }
    let lower = message.to_lowercase();
    if lower.contains("overflow") || lower.contains("out of range") || lower.contains("too large") {
        return SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message);
    }
    if lower.contains("timestamp")
        || lower.contains("date")
        || lower.contains("timezone")
        || lower.contains("time zone")
    {
        return SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message);
    }
    SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
}

/// Arrow has the same message for an integer that is too large and for a text that is not an integer.
fn integer_out_of_range(message: &str) -> Option<SqlError> {
    let (text, to) = message.strip_prefix("Cannot cast string '")?.rsplit_once("' to value of ")?;
    let to = to.strip_suffix(" type").filter(|to| matches!(*to, "smallint" | "integer" | "bigint"))?;
    let number = text.trim_ascii();
    let digits = number.strip_prefix(['+', '-']).unwrap_or(number);

    let is_integer = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let message = format!("value \"{text}\" is out of range for type {to}");
    is_integer.then(|| SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message))
}

fn from_plan(message: &str) -> SqlError {
    if let Some(column) = ungrouped_column(message) {
        let message =
            format!("column \"{column}\" must appear in the GROUP BY clause or be used in an aggregate function");
        return SqlError::new(sqlstate::GROUPING_ERROR, message);
    }
    if let Some(name) = message.strip_prefix("Invalid function '").and_then(|rest| rest.split('\'').next()) {
        return unknown_function(name, message);
    }
    if let Some(call) = message.split("given name and argument types '").nth(1).and_then(|rest| rest.split('\'').next())
    {
        return SqlError::new(
            sqlstate::UNDEFINED_FUNCTION,
            format!("function {} does not exist", with_sql_types(call)),
        )
        .with_hint("no function has this name and these argument types; add a cast, as in amount::numeric");
    }

    let lower = message.to_lowercase();
    if lower.contains("require unique expression names") {
        return SqlError::new(sqlstate::DUPLICATE_COLUMN, message);
    }
    if lower.contains("table") && lower.contains("not found") {
        return SqlError::new(sqlstate::UNDEFINED_TABLE, message);
    }
    let no_function =
        ["no function matches", "does not support", "for comparison operation", "cannot coerce arithmetic"];
    if no_function.iter().any(|words| lower.contains(words)) {
        return SqlError::new(sqlstate::UNDEFINED_FUNCTION, message);
    }
    if lower.contains("group by") || lower.contains("must be part of") || lower.contains("aggregate") {
        return SqlError::new(sqlstate::GROUPING_ERROR, message);
    }
    if lower.contains("cannot coerce") || lower.contains("cannot infer common") || lower.contains("incompatible") {
        return SqlError::new(sqlstate::DATATYPE_MISMATCH, message);
    }
    if lower.contains("placeholder") {
        return SqlError::new(sqlstate::UNDEFINED_PARAMETER, message);
    }
    if lower.contains("unsupported") || lower.contains("not supported") {
        return SqlError::unsupported(message);
    }
    SqlError::new(sqlstate::SYNTAX_ERROR, message)
}

/// The column that the planner reports as not grouped. The rest of its message lists the keys by their internal names.
fn ungrouped_column(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once("While expanding wildcard, column \"")?;
    let (column, _) = rest.split_once("\" must appear in the GROUP BY clause")?;
    Some(match column.split_once('.') {
        Some((relation, name)) if relation.starts_with(INTERNAL_PREFIX) => name,
        _ => column,
    })
}

/// `name` does not exist, or not in a materialized view.
fn unknown_function(name: &str, message: &str) -> SqlError {
    if let Some(to) =
        name.strip_prefix(INTERNAL_PREFIX).filter(|to| matches!(*to, "regclass" | "regnamespace" | "regtype"))
    {
        return SqlError::unsupported(format!("a cast to {to} reads the catalog, which is not possible here"));
    }

    let error = SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("function \"{name}\" does not exist"));
    let near = message.split("Did you mean '").nth(1).and_then(|rest| rest.split('\'').next());
    // The planner always names a function, however different it is.
    match near.and_then(|near| nearest(name, &[near])) {
        Some(near) => error.with_hint(format!("perhaps you meant \"{near}\"")),
        None => error,
    }
}

/// Removes the end of a message that prints a rewritten expression or a syntax tree.
fn without_internal_form(message: &str) -> &str {
    if message.starts_with("For SELECT DISTINCT, ORDER BY expressions") && message.contains(INTERNAL_PREFIX) {
        return "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
    }
    if let Some((start, _)) = message.split_once(": '")
        && (start.starts_with("Window function calls") || start.starts_with("Aggregate function calls"))
    {
        return start;
    }

    // A tree starts with the name of its root: `Substring { expr: … span: Span(…) }`.
    let before_fields = message.split_once(" {").filter(|(_, fields)| fields.contains("span: Span("));
    before_fields
        .and_then(|(start, _)| start.rsplit_once(' '))
        .map_or(message, |(start, _)| start.trim_end_matches(':'))
}

fn from_execution(message: &str) -> SqlError {
    let lower = message.to_lowercase();
    if lower.contains("overflow") {
        return SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message);
    }
    if lower.contains("divide by zero") || lower.contains("division by zero") {
        return SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero");
    }
    if lower.starts_with("invalid input syntax") {
        return SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message);
    }
    if lower.contains("regular expression") || lower.contains("regex") {
        return SqlError::new(sqlstate::INVALID_REGULAR_EXPRESSION, message);
    }
    if lower.contains("subquery") && lower.contains("more than one") {
        return SqlError::new(
            sqlstate::CARDINALITY_VIOLATION,
            "more than one row returned by a subquery used as an expression",
        );
    }
    SqlError::new(sqlstate::DATA_EXCEPTION, message)
}

/// Removes DataFusion's error kind prefixes, any backtrace, and the names that mean nothing to a user.
fn strip(message: &str) -> String {
    const PREFIXES: [&str; 8] = [
        "Error during planning: ",
        "Execution error: ",
        "Arrow error: ",
        "Cast error: ",
        "Parser error: ",
        "SQL error: ",
        "sql parser error: ",
        "Schema error: ",
    ];
    let mut rest = message.split("\n\nbacktrace:").next().unwrap_or(message).trim();
    while let Some(next) = PREFIXES.iter().find_map(|prefix| rest.strip_prefix(prefix)) {
        rest = next;
    }
    with_sql_types(without_internal_form(rest))
}
