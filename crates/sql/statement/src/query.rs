//! [`QueryStatement`]: a parsed `SELECT`, `VALUES` or `WITH`. Its optional clause `AS OF`, which asks for an earlier
//! state of the log, is kept apart from the syntax tree, because the session handles it and not the planner. The server
//! also uses this type for the queries that it builds for writes.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Expr, Query, Value, ValueWithSpan};
use daybook_query::{AsOf, SqlError, StoredQuery, cut_as_of, parse_query, visit_expressions};
use daybook_text::{TokenCursor, tokenize};

/// The protocol's limit on the number of parameters.
pub const PARAMETERS_MAX: usize = 65_535;

/// A query with its optional AS OF clause.
#[derive(Clone, Debug)]
pub struct QueryStatement {
    pub query: Box<Query>,
    /// The text with AS OF replaced by spaces, so that error positions stay valid.
    pub text: String,
    pub as_of: Option<AsOf>,
}

impl QueryStatement {
    pub fn parse(words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let mut text = words.text.to_owned();
        let as_of = cut_as_of(&mut text, words.remaining())?;
        Ok(Self { query: Box::new(parse_query(&text)?), text, as_of })
    }

    /// A query that the server has built. Its errors have no position.
    pub fn of(query: Query) -> Self {
        Self { query: Box::new(query), text: String::new(), as_of: None }
    }

    /// The query that is stored with an object such as a view.
    pub fn stored(select: &StoredQuery) -> Result<Self, SqlError> {
        Ok(Self { text: select.text().to_owned(), ..Self::of(select.tree()?) })
    }

    /// The indexes of the parameters that the query has, apart from one in AS OF.
    pub fn parameters(&self) -> Vec<usize> {
        let mut indexes = Vec::new();
        visit_expressions(&mut Query::clone(&self.query), &mut |part| {
            if let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = part {
                indexes.extend(parameter_index(name));
            }
        });
        indexes
    }

    pub fn from_text(text: &str) -> Result<Self, SqlError> {
        Self::parse(TokenCursor::new(text, &tokenize(text)?))
    }
}

/// 0 for `$1`.
pub(super) fn parameter_index(name: &str) -> Option<usize> {
    usize::from(name.strip_prefix('$')?.parse::<u16>().ok()?).checked_sub(1)
}

/// The types with which a query is planned for these values. A decimal may have more digits than the parameter was
/// described with; the plan is then made for its own type.
pub fn types_of(parameters: &[ScalarValue]) -> Vec<Option<DataType>> {
    parameters.iter().map(|value| Some(value.data_type()).filter(|kind| !kind.is_null())).collect()
}

/// If the value after AS OF is a parameter, as in `AS OF LSN $1`, this adds its type to `given`, unless that has one.
pub fn give_position(as_of: Option<&AsOf>, given: &mut Vec<Option<DataType>>) {
    let Some(as_of) = as_of else { return };
    let Some(number) = as_of.expression().strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) else {
        return;
    };
    let kind = match as_of {
        AsOf::Lsn(_) => DataType::Int64,
        AsOf::Timestamp(_) => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
    };
    if (1..=PARAMETERS_MAX).contains(&number) {
        given.resize(given.len().max(number), None);
        given[number - 1].get_or_insert(kind);
    }
}
