//! The texts of `COMMENT ON`. They are properties of a definition, so a comment never changes its statement.
//!
//! The comment on a column of a table is stored under the id of that column, so it follows a rename.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view: its `CREATE` statement, and
//! *properties*, which are keys and values beside it. A `CatalogItem` is a definition as SQL sees it. The
//! *predecessors* of a column are the dropped columns that it has replaced in a migration of a source's database.

use daybook_command::DefinitionChange;
use daybook_handle::{Definition, DefinitionKind};
use daybook_table::TableDefinition;

use crate::CatalogItem;

// The keys are part of the disk format.
const OWN_KEY: &str = "comment";
const COLUMN_PREFIX: &str = "comment.column.";
const INDEX_PREFIX: &str = "comment.index.";

/// The part of a definition that a comment describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commented<'a> {
    Definition,
    /// A column, by its present name.
    Column(&'a str),
    /// An index, by its name without the schema.
    Index(&'a str),
}

impl Commented<'_> {
    /// Whether `definition` or one of its parts has a comment.
    pub fn is_any_in(definition: &Definition) -> bool {
        definition.properties.keys().any(|key| Self::is_key(key))
    }

    /// The comment on `definition` itself.
    pub fn own_comment(definition: &Definition) -> Option<&str> {
        definition.properties.get(OWN_KEY).map(String::as_str)
    }

    /// Whether the property with this key is a comment.
    pub fn is_key(key: &str) -> bool {
        key.starts_with(OWN_KEY)
    }

    /// All comments of `item`. A replaced view can have lost a column that has one.
    pub fn all(item: &CatalogItem) -> impl Iterator<Item = (Commented<'_>, &str)> {
        let table = table_of(item);
        let by_name = item.properties.keys().filter_map(move |key| {
            let own = (key == OWN_KEY).then_some(Commented::Definition);
            let column = || key.strip_prefix(COLUMN_PREFIX).filter(|_| table.is_none()).map(Commented::Column);
            let index = || key.strip_prefix(INDEX_PREFIX).map(Commented::Index);
            own.or_else(column).or_else(index)
        });
        let by_id = table.into_iter().flat_map(|table| &table.columns).map(|column| Commented::Column(&column.name));
        by_name.chain(by_id).filter_map(move |part| Some((part, part.comment_in(item)?)))
    }

    pub fn comment_in(self, item: &CatalogItem) -> Option<&str> {
        self.keys(item).iter().find_map(|key| item.properties.get(key)).map(String::as_str)
    }

    /// The changes that set the comment in `item`. `None` removes it.
    pub fn changes(self, item: &CatalogItem, mut text: Option<String>) -> Vec<DefinitionChange> {
        // The first key gets the text, and the others are removed.
        let change = |key: String| DefinitionChange::SetProperty {
            name: item.name.clone(),
            key,
            value: text.take(),
            must_exist: Vec::new(),
        };
        self.keys(item).into_iter().map(change).collect()
    }

    /// The changes that remove the comment. Empty if there is none.
    pub fn removals(self, item: &CatalogItem) -> Vec<DefinitionChange> {
        if self.comment_in(item).is_some() { self.changes(item, None) } else { Vec::new() }
    }

    /// The properties that can have the comment. A column without its own comment has that of a column that it replaces.
    fn keys(self, item: &CatalogItem) -> Vec<String> {
        match (self, table_of(item)) {
            (Self::Definition, _) => vec![OWN_KEY.to_owned()],
            (Self::Index(name), _) => vec![format!("{INDEX_PREFIX}{name}")],
            (Self::Column(name), None) => vec![format!("{COLUMN_PREFIX}{name}")],
            (Self::Column(name), Some(table)) => {
                let Some(column) = table.column(name) else { return Vec::new() };
                let ids = [&column.id].into_iter().chain(&column.predecessors);
                ids.map(|id| format!("{COLUMN_PREFIX}{id}")).collect()
            }
        }
    }
}

fn table_of(item: &CatalogItem) -> Option<&TableDefinition> {
    (item.kind == DefinitionKind::Table).then(|| item.table())?.ok()
}
