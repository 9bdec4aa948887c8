//! An error as a PostgreSQL client sees it, and which SQLSTATE DataFusion's errors have.

use std::fmt;

use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};

/// What went wrong with a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    pub sqlstate: &'static str,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// The character of the text it is about, counted from 1.
    pub position: Option<usize>,
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, ". {detail}")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, ". {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for SqlError {}

impl SqlError {
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        Self { sqlstate, message: message.into(), detail: None, hint: None, position: None }
    }

    pub fn syntax(message: impl Into<String>) -> Self {
        Self::new("42601", message)
    }

    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new("0A000", message)
    }

    pub fn invalid_parameter(message: impl Into<String>) -> Self {
        Self::new("22023", message)
    }

    pub fn unknown_relation(name: &str) -> Self {
        Self::new("42P01", format!("relation \"{name}\" does not exist"))
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new("XX000", message)
    }

    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Says where in `text` it is, by a byte offset, unless that is known already.
    #[must_use]
    pub fn at_byte(mut self, text: &str, byte: usize) -> Self {
        let before = text.get(..byte).unwrap_or(text);
        self.position.get_or_insert(before.chars().count() + 1);
        self
    }

    /// Finds the first of the names the error is about in `text`, if it has no position yet.
    #[must_use]
    pub fn located_in(self, text: &str) -> Self {
        if self.position.is_some() {
            return self;
        }
        let Some(name) = self.message.split('"').nth(1).map(str::to_owned) else { return self };
        let name = name.rsplit('.').next().unwrap_or(&name).to_owned();
        match find_word(text, &name) {
            Some(byte) => self.at_byte(text, byte),
            None => self,
        }
    }

    /// Moves the position by what stands before the statement in the whole text.
    #[must_use]
    pub fn moved_by(mut self, characters: usize) -> Self {
        self.position = self.position.map(|position| position + characters);
        self
    }
}

fn find_word(text: &str, word: &str) -> Option<usize> {
    if word.is_empty() {
        return None;
    }
    let lower = text.to_ascii_lowercase();
    let word = word.to_ascii_lowercase();
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    lower.match_indices(&word).map(|(at, _)| at).find(|at| {
        let before = lower[..*at].chars().next_back();
        let after = lower[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    })
}

impl From<DataFusionError> for SqlError {
    fn from(error: DataFusionError) -> Self {
        from_datafusion(&error)
    }
}

impl From<ArrowError> for SqlError {
    fn from(error: ArrowError) -> Self {
        from_arrow(&error)
    }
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
        DataFusionError::NotImplemented(message) if message.contains("OuterReferenceColumn") => {
            SqlError::unsupported("this form of correlated subquery is not supported yet").with_hint(
                "rewrite it as a join; for the first rows of each group, filter on row_number() OVER (PARTITION BY …)",
            )
        }
        DataFusionError::NotImplemented(message) => SqlError::unsupported(strip(message)),
        DataFusionError::ResourcesExhausted(message) => SqlError::new("53200", "the query exceeds its memory limit")
            .with_detail(strip(message))
            .with_hint("make it smaller (a filter, a LIMIT, fewer groups), or keep the result as a materialized view"),
        DataFusionError::Plan(message) => from_plan(&strip(message)),
        DataFusionError::Execution(message) => from_execution(&strip(message)),
        // It goes on about where to report that.
        DataFusionError::Internal(message) => {
            let what = message.split("This issue was likely caused").next().unwrap_or_default();
            SqlError::internal(strip(what).trim().trim_end_matches('.'))
        }
        other => match strip(&other.to_string()) {
            message if message.contains("function") && message.contains("coerce") => SqlError::new("42883", message),
            message => SqlError::internal(message),
        },
    }
}

fn from_schema(error: &SchemaError) -> SqlError {
    match error {
        SchemaError::FieldNotFound { field, valid_fields } => {
            let mut error = SqlError::new("42703", format!("column \"{}\" does not exist", field.flat_name()));
            let names: Vec<_> = valid_fields.iter().map(|column| column.name.as_str()).collect();
            if let Some(near) = nearest(&field.name, &names) {
                error = error.with_hint(format!("perhaps you meant the column \"{near}\""));
            } else if !names.is_empty() {
                let some: Vec<_> = names.iter().take(16).copied().collect();
                error = error.with_hint(format!("the available columns are {}", some.join(", ")));
            }
            error
        }
        SchemaError::AmbiguousReference { field } => {
            SqlError::new("42702", format!("column reference \"{}\" is ambiguous", field.flat_name()))
        }
        SchemaError::DuplicateQualifiedField { name, .. } | SchemaError::DuplicateUnqualifiedField { name } => {
            SqlError::new("42701", format!("column \"{name}\" specified more than once"))
                .with_hint("give one of them another name with AS")
        }
    }
}

/// The name in `names` that is one or two slips away from `name`.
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

fn from_arrow(error: &ArrowError) -> SqlError {
    match error {
        ArrowError::DivideByZero => SqlError::new("22012", "division by zero"),
        ArrowError::ArithmeticOverflow(message) => SqlError::new("22003", format!("value out of range: {message}")),
        ArrowError::CastError(message) | ArrowError::ParseError(message) => cast(&strip(message)),
        ArrowError::ExternalError(inner) => match inner.downcast_ref::<DataFusionError>() {
            Some(nested) => from_datafusion(nested),
            None => match inner.downcast_ref::<SqlError>() {
                Some(own) => own.clone(),
                None => SqlError::internal(inner.to_string()),
            },
        },
        ArrowError::InvalidArgumentError(message) if message.contains("too large to store in a Decimal") => {
            SqlError::new("22003", strip(message))
        }
        ArrowError::MemoryError(message) => SqlError::new("53200", strip(message)),
        ArrowError::NotYetImplemented(message) => SqlError::unsupported(strip(message)),
        other => SqlError::internal(strip(&other.to_string())),
    }
}

fn cast(message: &str) -> SqlError {
    let lower = message.to_lowercase();
    if lower.contains("overflow") || lower.contains("out of range") || lower.contains("too large") {
        return SqlError::new("22003", message);
    }
    if lower.contains("timestamp")
        || lower.contains("date")
        || lower.contains("timezone")
        || lower.contains("time zone")
    {
        return SqlError::new("22007", message);
    }
    SqlError::new("22P02", message)
}

fn from_plan(message: &str) -> SqlError {
    if let Some(name) = message.strip_prefix("Invalid function '").and_then(|rest| rest.split('\'').next()) {
        let error = SqlError::new("42883", format!("function \"{name}\" does not exist"));
        return match message.split("Did you mean '").nth(1).and_then(|rest| rest.split('\'').next()) {
            Some(near) => error.with_hint(format!("perhaps you meant \"{near}\"")),
            None => error,
        };
    }
    let lower = message.to_lowercase();
    if lower.contains("require unique expression names") {
        return SqlError::new("42701", message);
    }
    if lower.contains("table") && lower.contains("not found") {
        return SqlError::new("42P01", message);
    }
    if lower.contains("no function matches") || lower.contains("does not support") {
        return SqlError::new("42883", message);
    }
    if lower.contains("group by") || lower.contains("must be part of") || lower.contains("aggregate") {
        return SqlError::new("42803", message);
    }
    if lower.contains("cannot coerce") || lower.contains("cannot infer common") || lower.contains("incompatible") {
        return SqlError::new("42804", message);
    }
    if lower.contains("placeholder") {
        return SqlError::new("42P02", message);
    }
    if lower.contains("unsupported") || lower.contains("not supported") {
        return SqlError::unsupported(message);
    }
    SqlError::new("42601", message)
}

fn from_execution(message: &str) -> SqlError {
    let lower = message.to_lowercase();
    if lower.contains("overflow") {
        return SqlError::new("22003", message);
    }
    if lower.contains("divide by zero") || lower.contains("division by zero") {
        return SqlError::new("22012", "division by zero");
    }
    if lower.starts_with("invalid input syntax") {
        return SqlError::new("22P02", message);
    }
    if lower.contains("regular expression") || lower.contains("regex") {
        return SqlError::new("2201B", message);
    }
    if lower.contains("subquery") && lower.contains("more than one") {
        return SqlError::new("21000", "more than one row returned by a subquery used as an expression");
    }
    SqlError::new("22000", message)
}

/// Without the prefixes by which DataFusion says of what kind its error is, and without a backtrace.
fn strip(message: &str) -> String {
    const PREFIXES: [&str; 9] = [
        "Error during planning: ",
        "Execution error: ",
        "Arrow error: ",
        "Cast error: ",
        "Parser error: ",
        "SQL error: ",
        "sql parser error: ",
        "Schema error: ",
        "Optimizer rule ",
    ];
    let mut rest = message.split("\n\nbacktrace:").next().unwrap_or(message).trim();
    while let Some(next) = PREFIXES.iter().take(8).find_map(|prefix| rest.strip_prefix(prefix)) {
        rest = next;
    }
    rest.to_owned()
}
