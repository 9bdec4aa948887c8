//! Parses `ERASE FROM table [[AS] alias] WHERE condition [WITH (option, …)]`. Unlike `DELETE`, this statement removes
//! the records of the matching rows permanently, also from the history and from views. It is used for a person's
//! request to be forgotten.
//!
//! Invariant: no error quotes the statement, because its constants identify a person.

use datafusion::sql::sqlparser::ast::Expr;
use daybook_query::{SqlError, parse_expression, view_options};
use daybook_text::{Token, TokenCursor};

use crate::write::{TableName, parsed, take};

const SYNTAX: &str = "write ERASE FROM table WHERE condition [WITH (dry_run, now, assume_deleted, rebuild = 'view, …', keep = 'view, …')]";

pub struct Erase {
    pub table: TableName,
    pub alias: String,
    pub condition: Expr,
    pub options: EraseOptions,
}

#[derive(Clone, Debug, Default)]
pub struct EraseOptions {
    pub is_dry_run: bool,
    /// Whether the backups in object storage that still have the data are given up as soon as possible.
    pub is_now: bool,
    /// A source with the option `skip` omits some changes, so it may never see a deletion. With this flag, the user
    /// states that its database no longer has the rows.
    pub assumes_deleted: bool,
    /// The views that are built again although a part of their input is gone.
    pub rebuild: Vec<String>,
    /// The views that keep the erased data.
    pub keep: Vec<String>,
}

impl Erase {
    pub fn parse(words: TokenCursor<'_>) -> Result<Self, SqlError> {
        Self::read(words).map_err(|error| SqlError {
            position: error.position,
            ..SqlError::syntax("syntax error in ERASE").with_hint(SYNTAX)
        })
    }

    fn read(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["ERASE", "FROM"])?;
        let table = words.qualified_name()?;
        let has_alias = words.accept(&["AS"]) || !words.sees(&["WHERE"]);
        let alias = if has_alias { words.identifier()? } else { table.1.clone() };

        words.expect("WHERE")?;
        // The condition can have the type `timestamp with time zone`.
        let condition = take(&mut words, |words| {
            words.sees(&["WITH"]) && words.remaining().get(1).is_some_and(|next| next.token == Token::LParen)
        });
        let condition = parsed(&words, condition, parse_expression)?;

        let options = if words.accept(&["WITH"]) { EraseOptions::read(&mut words)? } else { EraseOptions::default() };
        words.expect_end().map(|()| Self { table, alias, condition, options })
    }
}

impl EraseOptions {
    fn read(words: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let invalid = SqlError::syntax("invalid option").at_byte(words.text, words.byte());
        let names = |list: &str| Vec::from_iter(list.split(',').map(|name| name.trim().to_owned()));

        let mut options = Self::default();
        for (name, value) in view_options(words)? {
            match (name.as_str(), value.to_ascii_lowercase().parse::<bool>()) {
                ("dry_run", Ok(is_set)) => options.is_dry_run = is_set,
                ("now", Ok(is_set)) => options.is_now = is_set,
                ("assume_deleted", Ok(is_set)) => options.assumes_deleted = is_set,
                ("rebuild", _) => options.rebuild = names(&value),
                ("keep", _) => options.keep = names(&value),
                _ => return Err(invalid),
            }
        }
        Ok(options)
    }
}

impl std::fmt::Debug for Erase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Erase").field("table", &self.table).field("options", &self.options).finish_non_exhaustive()
    }
}
