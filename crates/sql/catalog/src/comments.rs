//! The texts of `COMMENT ON`. They are properties of a definition, so a comment never changes its statement.

use daybook_command::DefinitionChange;
use daybook_handle::Definition;

// The keys are part of the disk format.
const OWN_KEY: &str = "comment";
const COLUMN_PREFIX: &str = "comment.column.";
const INDEX_PREFIX: &str = "comment.index.";

/// The part of a definition that a comment describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commented<'a> {
    Definition,
    Column(&'a str),
    /// By its name without the schema.
    Index(&'a str),
}

impl Commented<'_> {
    /// All comments of `definition`. A replaced view or a captured table can have lost a column that has one.
    pub fn all(definition: &Definition) -> impl Iterator<Item = (Commented<'_>, &str)> {
        definition.properties.iter().filter_map(|(key, text)| {
            let own = (key == OWN_KEY).then_some(Commented::Definition);
            let column = || key.strip_prefix(COLUMN_PREFIX).map(Commented::Column);
            let index = || key.strip_prefix(INDEX_PREFIX).map(Commented::Index);
            Some((own.or_else(column).or_else(index)?, text.as_str()))
        })
    }

    pub fn comment_in(self, definition: &Definition) -> Option<&str> {
        definition.properties.get(&self.key()).map(String::as_str)
    }

    /// Sets the comment in the definition `name`. `None` removes it.
    pub fn change(self, name: &str, text: Option<String>) -> DefinitionChange {
        DefinitionChange::SetProperty { name: name.to_owned(), key: self.key(), value: text, must_exist: Vec::new() }
    }

    fn key(self) -> String {
        match self {
            Self::Definition => OWN_KEY.to_owned(),
            Self::Column(name) => format!("{COLUMN_PREFIX}{name}"),
            Self::Index(name) => format!("{INDEX_PREFIX}{name}"),
        }
    }
}
