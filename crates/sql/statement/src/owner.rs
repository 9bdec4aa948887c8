//! Parses `ALTER … OWNER TO`, `REASSIGN OWNED` and `DROP OWNED`. As in PostgreSQL, the first gives one object to
//! another role. The other two give away or drop everything that a role owns, which is needed before that role can be
//! deleted.

use daybook_command::DefinitionKind;
use daybook_query::{CreateFunction, RoleName, SqlError};
use daybook_text::{QualifiedName, TokenCursor};

/// The words after ALTER, each with the command tag that the client receives, and the kind of object that they name.
const KINDS: [(&[&str], &str, DefinitionKind); 10] = [
    (&["TABLE"], "ALTER TABLE", DefinitionKind::Table),
    (&["VIEW"], "ALTER VIEW", DefinitionKind::View),
    (&["MATERIALIZED", "VIEW"], "ALTER MATERIALIZED VIEW", DefinitionKind::MaterializedView),
    (&["FUNCTION"], "ALTER FUNCTION", DefinitionKind::Function),
    (&["AGGREGATE"], "ALTER AGGREGATE", DefinitionKind::Function),
    (&["ROUTINE"], "ALTER ROUTINE", DefinitionKind::Function),
    (&["SCHEMA"], "ALTER SCHEMA", DefinitionKind::Schema),
    (&["SOURCE"], "ALTER SOURCE", DefinitionKind::Source),
    (&["SINK"], "ALTER SINK", DefinitionKind::Sink),
    (&["CONNECTION"], "ALTER CONNECTION", DefinitionKind::Connection),
];

#[derive(Clone, Debug)]
pub enum OwnerStatement {
    Alter(AlterOwner),
    Reassign { owners: Vec<RoleName>, to: RoleName },
    Drop { owners: Vec<RoleName>, cascade: bool },
}

#[derive(Clone, Debug)]
pub struct AlterOwner {
    pub tag: &'static str,
    /// As in PostgreSQL, `Table` also accepts views.
    pub kind: DefinitionKind,
    pub if_exists: bool,
    /// The name of the object. The name of a function ends with `()`.
    pub name: QualifiedName,
    pub to: RoleName,
}

impl OwnerStatement {
    /// Parses `ALTER … OWNER TO`, `REASSIGN OWNED` or `DROP OWNED`. Returns `None` for other statements.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let statement = if words.accept(&["REASSIGN"]) {
            words.expect_all(&["OWNED", "BY"])?;
            let owners = RoleName::parse_list(&mut words)?;
            words.expect("TO")?;
            Self::Reassign { owners, to: RoleName::parse(&mut words)? }
        } else if words.accept(&["DROP", "OWNED"]) {
            words.expect("BY")?;
            let owners = RoleName::parse_list(&mut words)?;
            let cascade = words.sees(&["CASCADE"]);
            words.accept_any(&["CASCADE", "RESTRICT"]);
            Self::Drop { owners, cascade }
        } else {
            let Some((tag, kind, if_exists, name)) = altered(&mut words) else { return Ok(None) };
            Self::Alter(AlterOwner { tag, kind, if_exists, name, to: RoleName::parse(&mut words)? })
        };
        words.expect_end().map(|()| Some(statement))
    }
}

/// Reads up to the end of `OWNER TO`. The parsers of the other forms of ALTER report errors before that.
fn altered(words: &mut TokenCursor<'_>) -> Option<(&'static str, DefinitionKind, bool, QualifiedName)> {
    words.accept(&["ALTER"]).then_some(())?;
    let (_, tag, kind) = KINDS.into_iter().find(|(keywords, ..)| words.accept(keywords))?;
    let if_exists = words.accept(&["IF", "EXISTS"]);
    if kind == DefinitionKind::Table {
        words.accept(&["ONLY"]);
    }

    let name = if kind == DefinitionKind::Function { CreateFunction::parse_reference(words) } else { words.name() };
    let name = name.ok()?;
    words.accept(&["OWNER", "TO"]).then_some((tag, kind, if_exists, name))
}
