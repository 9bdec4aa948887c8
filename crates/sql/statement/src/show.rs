//! Parses the forms of `SHOW` that list or print SQL objects, such as `SHOW TABLES`, `SHOW CREATE VIEW` and
//! `SHOW DUMP`, and `DESCRIBE`. Some of them are short for a query of a system table. `SHOW` for a setting is in
//! `setting.rs`.

use daybook_query::SqlError;
use daybook_text::TokenCursor;

use super::{Kind, QueryStatement, setting};

/// The forms that are short for a query.
const QUERIES: [(&str, &str); 5] = [
    ("SCHEMAS", "SELECT schema_name AS name FROM information_schema.schemata ORDER BY 1"),
    ("TOPICS", "SELECT name, partitions, records, bytes, configs FROM daybook.topics ORDER BY name"),
    ("SOURCES", "SELECT * FROM daybook.sources ORDER BY name"),
    ("CONNECTIONS", "SELECT * FROM daybook.connections ORDER BY name"),
    ("SINKS", "SELECT * FROM daybook.sinks ORDER BY name"),
];

#[derive(Debug)]
pub enum Show {
    /// Without a schema, those of all schemas.
    Tables {
        schema: Option<String>,
    },
    Views {
        schema: Option<String>,
        only_materialized: bool,
    },
    Create {
        object: Shown,
        schema: Option<String>,
        name: String,
    },
    Dump {
        with_secrets: bool,
    },
    /// `SHOW DUMP AS PROJECT`. A *project* is a set of `CREATE` statements that `daybook apply` deploys.
    Project,
    SourcePosition {
        source: String,
        position: String,
    },
    Columns {
        schema: Option<String>,
        name: String,
    },
}

/// Where `SHOW CREATE` looks for its name.
#[derive(Clone, Copy, Debug)]
pub enum Shown {
    Relation,
    Function,
    Connector,
    Connection,
}

impl Show {
    pub fn columns(&self) -> &'static [&'static str] {
        match self {
            Self::Tables { .. } => &["schema", "name", "topic"],
            Self::Views { .. } => &["schema", "name", "kind"],
            Self::Create { .. } => &["name", "definition"],
            Self::Dump { .. } | Self::Project => &["statement"],
            Self::SourcePosition { .. } => &["commit_position"],
            Self::Columns { .. } => &["column", "type", "nullable", "key"],
        }
    }
}

pub(super) fn parse(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    if let Some((_, select)) = QUERIES.iter().find(|(keyword, _)| words.accept(&["SHOW", keyword])) {
        return words.expect_end().and_then(|()| QueryStatement::from_text(select)).map(Kind::Query);
    }

    let show = if words.accept(&["SHOW", "TABLES"]) {
        Show::Tables { schema: schema(&mut words)? }
    } else if words.accept(&["SHOW", "VIEWS"]) {
        Show::Views { schema: schema(&mut words)?, only_materialized: false }
    } else if words.accept(&["SHOW", "MATERIALIZED", "VIEWS"]) {
        Show::Views { schema: schema(&mut words)?, only_materialized: true }
    } else if words.accept(&["SHOW", "DUMP", "AS", "PROJECT"]) {
        Show::Project
    } else if words.accept(&["SHOW", "DUMP"]) {
        Show::Dump { with_secrets: words.accept(&["WITH", "SECRETS"]) }
    } else if words.accept(&["SHOW", "SOURCE"]) {
        let source = words.identifier()?;
        words.expect("POSITION")?;
        Show::SourcePosition { source, position: words.literal()? }
    } else if words.accept(&["SHOW", "CREATE"]) {
        let object = object(&mut words);
        let (schema, name) = words.qualified_name()?;
        Show::Create { object, schema, name }
    } else {
        return setting::parse(words);
    };
    words.expect_end().map(|()| Kind::Show(show))
}

/// `DESCRIBE [TABLE] name`.
pub(super) fn describe(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.advance();
    words.accept(&["TABLE"]);

    let (schema, name) = words.qualified_name()?;
    words.expect_end().map(|()| Kind::Show(Show::Columns { schema, name }))
}

fn schema(words: &mut TokenCursor<'_>) -> Result<Option<String>, SqlError> {
    words.accept_any(&["FROM", "IN"]).then(|| words.identifier()).transpose()
}

fn object(words: &mut TokenCursor<'_>) -> Shown {
    if words.accept_any(&["FUNCTION", "AGGREGATE"]) {
        Shown::Function
    } else if words.accept_any(&["SOURCE", "SINK"]) {
        Shown::Connector
    } else if words.accept(&["CONNECTION"]) {
        Shown::Connection
    } else {
        let _ = words.accept_any(&["TABLE", "VIEW"]) || words.accept(&["MATERIALIZED", "VIEW"]);
        Shown::Relation
    }
}
