//! Finds out what a SQL statement in MySQL's binlog does to the rows of tables.
//!
//! The binlog has `ALTER TABLE`, `TRUNCATE` and similar statements only as text, without the rows that they change. The
//! source must know whether its earlier records are still right. If they may not be, it starts a *comparison*, which
//! copies the table again and corrects its topic.
//!
//! This is not a parser of definitions, and it cannot fail. Statements that concern no table are ignored, and a clause
//! of `ALTER TABLE` that is not known to keep the rows causes a comparison. The clauses that concern columns are left to
//! [`AlteredColumns`].

mod columns;
mod foreign_keys;
mod names;
mod tokens;

use daybook_connector_statements::source::TableName;

pub(crate) use self::columns::{AlteredColumns, ColumnClause, Filling, Place, WrittenType};
pub(crate) use self::foreign_keys::foreign_keys;
pub(crate) use self::names::Names;
use self::tokens::{Token, Tokens, tokenize};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Statement {
    Begin,
    BeginXa,
    Commit,
    /// To a savepoint, or of the whole transaction. The binlog has it only if a change could not be undone.
    Rollback(Option<String>),
    Savepoint(String),
    EndPrepared {
        xid: String,
        commits: bool,
    },
    /// `begins`: it is MySQL's form of `CREATE TABLE … SELECT`, and the rows follow in the same transaction.
    CreateTable {
        name: TableName,
        effect: Effect,
        begins: bool,
    },
    Tables(Effect, Vec<TableName>),
    DropDatabase(String),
    Other,
}

/// What a statement does to the rows of its tables. Of the clauses of one `ALTER TABLE`, the greatest effect counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    /// Earlier records still describe the rows.
    KeepsRows,
    ChangesValues,
    /// Rows may be gone, or the name refers to another table.
    ReplacesRows,
    Truncates,
    /// A session has logged its statement instead of the changed rows. The names include all that could be tables.
    WritesRows,
    /// A foreign key may have changed rows that the source could not find.
    MissesRows,
}

impl Statement {
    /// Classifies a SQL statement of the binlog. Unqualified table names belong to `database`.
    pub fn parse(text: &str, database: &str) -> Self {
        Self::read(Tokens { rest: &tokenize(text), database }).unwrap_or(Self::Other)
    }

    fn read(mut tokens: Tokens<'_>) -> Option<Self> {
        if tokens.eat("SET") && tokens.eat("STATEMENT") {
            tokens.skip_past("FOR");
        }
        let verb = tokens.name()?.to_ascii_uppercase();
        let may_remove_rows = tokens.eat_all("OR REPLACE ONLINE IGNORE LOW_PRIORITY HIGH_PRIORITY DELAYED");

        Some(match verb.as_str() {
            "BEGIN" => Self::Begin,
            "COMMIT" => Self::Commit,
            "SAVEPOINT" => Self::Savepoint(tokens.name()?.to_lowercase()),
            "ROLLBACK" if tokens.eat("TO") => Self::Rollback(Some(tokens.name()?.to_lowercase())),
            "ROLLBACK" => Self::Rollback(None),
            "XA" if tokens.eat("START") => Self::BeginXa,
            "XA" if tokens.has("COMMIT ROLLBACK") => {
                let parts: Vec<_> = tokens.rest.iter().filter_map(Token::literal).collect();
                Self::EndPrepared { xid: parts.join(",").to_lowercase(), commits: tokens.eat("COMMIT") }
            }

            "TRUNCATE" => {
                tokens.eat("TABLE");
                Self::Tables(Effect::Truncates, vec![tokens.table()?])
            }
            "CREATE" if tokens.eat("TABLE") => {
                let effect = if tokens.eat_all("IF NOT EXISTS") { Effect::KeepsRows } else { Effect::ReplacesRows };
                let begins = matches!(tokens.rest, [.., start, last] if start.is("START") && last.is("TRANSACTION"));
                Self::CreateTable { name: tokens.table()?, effect, begins }
            }
            "ALTER" if tokens.eat("TABLE") => alter(tokens, may_remove_rows)?,
            "DROP" if tokens.eat("TABLE TABLES") => Self::Tables(Effect::ReplacesRows, tokens.tables()),
            // A rename keeps the rows. The caller decides whether the table replaces another one that had the new name.
            "RENAME" if tokens.eat("TABLE TABLES") => Self::Tables(Effect::KeepsRows, tokens.tables()),
            "DROP" | "CREATE" if (verb == "DROP" || may_remove_rows) && tokens.eat("DATABASE SCHEMA") => {
                tokens.eat_all("IF EXISTS");
                Self::DropDatabase(tokens.name()?.to_owned())
            }
            // A unique index can be the key of a table that has no primary key.
            "DROP" | "CREATE" if tokens.eat("UNIQUE INDEX") => {
                tokens.skip_past("ON");
                Self::Tables(Effect::KeepsRows, vec![tokens.table()?])
            }

            "INSERT" | "REPLACE" => {
                tokens.eat("INTO");
                Self::Tables(Effect::WritesRows, vec![tokens.table()?])
            }
            "UPDATE" | "DELETE" | "WITH" | "LOAD" => Self::Tables(Effect::WritesRows, tokens.tables()),
            _ => Self::Other,
        })
    }
}

fn alter(mut tokens: Tokens<'_>, may_remove_rows: bool) -> Option<Statement> {
    let mut names = vec![tokens.altered_table()?];
    let least = if may_remove_rows { Effect::ReplacesRows } else { Effect::KeepsRows };
    let effect = tokens.clauses().map(|clause| clause_effect(clause, &mut names)).fold(least, Effect::max);
    Some(Statement::Tables(effect, names))
}

/// Adds the other tables that the clause affects to `names`.
fn clause_effect(mut clause: Tokens<'_>, names: &mut Vec<TableName>) -> Effect {
    const INDEXES: &str = "INDEX KEY UNIQUE FULLTEXT SPATIAL FOREIGN CONSTRAINT CHECK";

    let verb = clause.name().unwrap_or_default().to_ascii_uppercase();
    match verb.as_str() {
        _ if clause.has("PRIMARY") => Effect::ReplacesRows,
        // The binlog omits the changes that such a key makes. The key may be dropped again before the source reads the
        // catalog, and the source would then never learn of those changes.
        "ADD" if clause.has("FOREIGN") && clause.has("CASCADE SET") => Effect::ChangesValues,
        "ADD" | "DROP" | "RENAME" | "ALTER" if clause.eat(INDEXES) => Effect::KeepsRows,
        // A partition with a new list of values can lose the rows that the list omits.
        "REORGANIZE" => Effect::ReplacesRows,
        "DROP" if clause.eat("PARTITION") => Effect::ReplacesRows,
        "TRUNCATE" | "DISCARD" | "IMPORT" => Effect::ReplacesRows,
        "RENAME" if !clause.eat("COLUMN") => {
            clause.eat("TO AS");
            names.extend(clause.table());
            Effect::KeepsRows
        }
        "EXCHANGE" | "CONVERT" if clause.skip_past("TABLE") => {
            names.extend(clause.table());
            Effect::ReplacesRows
        }
        "ADD" | "DROP" | "RENAME" | "MODIFY" | "CHANGE" | "ALTER" => Effect::KeepsRows,
        "ALGORITHM" | "LOCK" | "COMMENT" | "AUTO_INCREMENT" | "ENGINE" | "FORCE" | "ROW_FORMAT" | "ENABLE"
        | "DISABLE" | "DEFAULT" | "CHARACTER" | "CHARSET" | "COLLATE" | "ANALYZE" | "OPTIMIZE" | "REBUILD"
        | "COALESCE" | "PARTITION" | "REMOVE" => Effect::KeepsRows,
        _ => Effect::ChangesValues,
    }
}
