//! Name resolution for queries, implemented by the owner of the tables and views.

use std::fmt::Debug;
use std::sync::Arc;

use datafusion::catalog::TableProvider;

use crate::SqlError;

/// Resolves the relations that a query names.
pub trait Names: Debug + Send + Sync {
    /// The relation `name`; `schema` is `None` if the query names none.
    fn relation(&self, schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError>;

    /// `events('topic')`, or `events()` over all event topics.
    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError>;

    /// The resolver for the SELECT of a view, if that may read other relations than the query itself.
    fn inside_view(&self) -> Option<Arc<dyn Names>> {
        None
    }

    /// The relations that a query can name without a schema, for hints.
    fn known(&self) -> Vec<String>;
}

/// The object that a name refers to.
#[derive(Clone, Debug)]
pub enum Named {
    /// A relation that can be scanned.
    Table(Arc<dyn TableProvider>),
    /// The text of a SELECT that replaces the name. It is planned with [`Names::inside_view`].
    View { select: String },
}
