//! The query of a definition. Its text is what the log stores, and it is parsed at most once.

use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::sql::sqlparser::ast::Query;

use crate::{SqlError, parse_query};

/// Clones are cheap, and share the syntax tree.
#[derive(Clone)]
pub struct StoredQuery {
    text: Arc<str>,
    parsed: Arc<OnceLock<Result<Query, SqlError>>>,
}

impl StoredQuery {
    /// The first use of the syntax tree reports a syntax error.
    pub fn new(text: &str) -> Self {
        Self { text: text.into(), parsed: Arc::default() }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// A copy of the syntax tree, for the planner.
    pub fn tree(&self) -> Result<Query, SqlError> {
        self.parsed().cloned()
    }

    pub(crate) fn parsed(&self) -> Result<&Query, SqlError> {
        self.parsed.get_or_init(|| parse_query(&self.text)).as_ref().map_err(SqlError::clone)
    }
}

impl PartialEq for StoredQuery {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for StoredQuery {}

impl fmt::Debug for StoredQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredQuery").field("text", &self.text).finish_non_exhaustive()
    }
}
