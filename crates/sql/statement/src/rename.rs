//! Parses `ALTER … RENAME TO` for functions, schemas, sinks and sources, and `ALTER … SET SCHEMA` for functions. A move
//! to another schema is a rename too, because the schema is a part of the stored name. Tables and views have these
//! forms in `alter.rs`.

use daybook_command::DefinitionKind;
use daybook_query::{CreateFunction, SqlError};
use daybook_text::{QualifiedName, TokenCursor};

const KINDS: [(&str, &str, DefinitionKind); 5] = [
    ("FUNCTION", "ALTER FUNCTION", DefinitionKind::Function),
    ("AGGREGATE", "ALTER AGGREGATE", DefinitionKind::Function),
    ("SCHEMA", "ALTER SCHEMA", DefinitionKind::Schema),
    ("SINK", "ALTER SINK", DefinitionKind::Sink),
    ("SOURCE", "ALTER SOURCE", DefinitionKind::Source),
];

/// All kinds of objects share one map of names in the catalog, so the name of a function ends with `()`, and that of a
/// schema with a period. Both names here have that suffix. Those of a function depend on the search path until they are
/// resolved.
#[derive(Clone, Debug)]
pub struct Rename {
    pub tag: &'static str,
    pub kind: DefinitionKind,
    pub name: QualifiedName,
    /// The new name. It has a schema only after `SET SCHEMA`.
    pub to: QualifiedName,
}

impl Rename {
    /// Parses the rename of a function, a schema, a sink or a source. Returns `None` if the words are another
    /// statement.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let Some((_, tag, kind)) = KINDS.into_iter().find(|&(word, ..)| words.accept(&["ALTER", word])) else {
            return Ok(None);
        };
        let suffix = match kind {
            DefinitionKind::Function => "()",
            DefinitionKind::Schema => ".",
            _ => "",
        };
        let identifier = |words: &mut TokenCursor<'_>| {
            let byte = words.byte();
            words.identifier().map(|name| QualifiedName { schema: None, name: name + suffix, byte })
        };

        let is_function = kind == DefinitionKind::Function;
        let name = if is_function { CreateFunction::parse_reference(&mut words) } else { identifier(&mut words) }?;
        let to = if words.accept(&["RENAME", "TO"]) {
            identifier(&mut words)?
        } else if is_function && words.accept(&["SET", "SCHEMA"]) {
            QualifiedName { byte: words.byte(), schema: Some(words.identifier()?), name: name.name.clone() }
        } else {
            return Ok(None);
        };

        words.expect_end()?;
        Ok(Some(Self { tag, kind, name, to }))
    }
}
