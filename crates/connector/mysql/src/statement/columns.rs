//! Parses the clauses with which an `ALTER TABLE` in MySQL's binlog adds, drops, renames, moves and defines columns.
//!
//! The source uses the result to follow each column through a migration, without copying the table again. For
//! `ADD stock int DEFAULT 0`, it also needs the value that the existing rows get. That must come from the statement,
//! because the default can be dropped before the source reads the catalog.
//!
//! [`Tokens`] is a cursor over the tokens of a statement. Its methods take a list of alternative keywords, separated by
//! spaces: `eat("TABLE TABLES")` consumes the next token if it is either word, `eat_all` repeats that, `has` looks for
//! one in the rest, and `skip_past` moves behind one. `clauses` splits the rest at the commas outside parentheses.
//! MariaDB allows the prefix `SET STATEMENT … FOR`, which is skipped.

use daybook_connector_statements::source::TableName;

use super::names::NOT_COLUMNS;
use super::tokens::{Token, Tokens, tokenize};

const INTEGERS: [&str; 5] = ["tinyint", "smallint", "mediumint", "int", "bigint"];

/// The clauses of one statement that concern columns.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AlteredColumns {
    pub table: TableName,
    /// `None` if one of them is not understood.
    pub clauses: Option<Vec<ColumnClause>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ColumnClause {
    /// The name before the statement. `None` adds a column.
    pub old: Option<String>,
    /// The name after the statement. `None` drops the column.
    pub new: Option<String>,
    /// Whether it has `IF EXISTS` or `IF NOT EXISTS`.
    pub is_conditional: bool,
    /// Only if the clause defines the column.
    pub written_type: Option<WrittenType>,
    pub place: Option<Place>,
    pub filling: Filling,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Place {
    First,
    After(String),
}

/// What the existing rows get in an added column.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Filling {
    #[default]
    Unknown,
    Null,
    /// The text that the value has when it is read from the binlog.
    Constant(String),
}

/// The beginning of a type, such as `decimal(9,2)`, without the differences between its spellings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WrittenType {
    name: String,
    arguments: Vec<String>,
}

impl AlteredColumns {
    /// Returns `None` for other statements. Unqualified table names belong to `database`.
    pub fn parse(text: &str, database: &str) -> Option<Self> {
        let mut tokens = Tokens { rest: &tokenize(text), database };
        if tokens.eat("SET") && tokens.eat("STATEMENT") {
            tokens.skip_past("FOR");
        }
        let is_alter = tokens.eat("ALTER");
        tokens.eat_all("ONLINE IGNORE");
        if !is_alter || !tokens.eat("TABLE") {
            return None;
        }

        let table = tokens.altered_table()?;
        let mut clauses = Vec::new();
        let is_understood = tokens.clauses().all(|clause| read_clause(clause, &mut clauses).is_some());
        Some(Self { table, clauses: is_understood.then_some(clauses) })
    }
}

impl WrittenType {
    /// Whether the catalog can show this type as `declared`.
    pub fn fits(&self, declared: &str) -> bool {
        let shown = Self::read(Tokens { rest: &tokenize(declared), database: "" });
        shown.as_ref() == Some(self)
    }

    /// Whether the values in the binlog cannot be read without the definition of their column.
    pub fn is_logged_as_binary(&self) -> bool {
        matches!(self.name.as_str(), "uuid" | "inet4" | "inet6")
    }

    fn read(mut tokens: Tokens<'_>) -> Option<Self> {
        let written = tokens.name()?.to_ascii_lowercase();
        let name = match written.as_str() {
            "bool" | "boolean" => "tinyint",
            "integer" => "int",
            "numeric" | "dec" => "decimal",
            other => other,
        };

        let mut arguments = Vec::new();
        // The argument of an integer is only the width of its display.
        if tokens.rest.first() == Some(&Token::Symbol('(')) && !INTEGERS.contains(&name) {
            for token in tokens.rest.iter().take_while(|token| **token != Token::Symbol(')')) {
                if let Token::Word(text) | Token::Literal(text) = token {
                    arguments.push((*text).to_owned());
                }
            }
        }
        Some(Self { name: name.to_owned(), arguments })
    }

    /// The value that a column of this type stores for a literal. `None` if the server may convert or round it.
    fn stored(&self, literal: String, is_quoted: bool) -> Option<String> {
        // Escapes depend on the SQL mode, other characters on the character set, and final spaces on the type.
        let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'\\' | b'\'');
        let is_text = is_quoted && literal.bytes().all(is_plain) && !literal.ends_with(' ');

        match self.name.as_str() {
            name if INTEGERS.contains(&name) => literal.parse::<i128>().ok().map(|number| number.to_string()),
            "decimal" => {
                let scale = usize::from(self.arguments.get(1)?.parse::<u8>().ok()?);
                let (whole, fraction) = literal.split_once('.').unwrap_or((literal.as_str(), "0"));
                let whole = whole.parse::<u128>().ok()?;
                let is_exact =
                    (1..=scale).contains(&fraction.len()) && fraction.bytes().all(|byte| byte.is_ascii_digit());
                is_exact.then(|| format!("{whole}.{fraction:0<scale$}"))
            }
            "varchar" => is_text.then_some(literal),
            "enum" => (is_text && self.arguments.contains(&literal)).then_some(literal),
            _ => None,
        }
    }
}

/// Adds what one clause does to `clauses`. Returns `None` if it concerns a column, and is not understood.
fn read_clause(mut tokens: Tokens<'_>, clauses: &mut Vec<ColumnClause>) -> Option<()> {
    let verb = tokens.name().unwrap_or_default().to_ascii_uppercase();
    let concerns_column = match verb.as_str() {
        "ADD" | "DROP" | "ALTER" | "CHANGE" | "MODIFY" => tokens.eat("COLUMN") || !tokens.eat(NOT_COLUMNS),
        "RENAME" => tokens.eat("COLUMN"),
        _ => false,
    };
    if !concerns_column {
        return Some(());
    }

    let is_conditional = tokens.eat_all("IF NOT EXISTS");
    if let [Token::Symbol('('), listed @ .., Token::Symbol(')')] = tokens.rest {
        tokens.rest = listed;
    }
    for mut tokens in tokens.clauses() {
        if tokens.eat(NOT_COLUMNS) {
            return None;
        }
        let name = tokens.name()?.to_owned();
        tokens.eat("TO");
        let new = match verb.as_str() {
            "DROP" => None,
            "CHANGE" | "RENAME" => Some(tokens.name()?.to_owned()),
            _ => Some(name.clone()),
        };

        let old = (verb != "ADD").then_some(name);
        let mut clause = ColumnClause { old, new, is_conditional, ..ColumnClause::default() };
        if matches!(verb.as_str(), "ADD" | "CHANGE" | "MODIFY") {
            let written_type = WrittenType::read(tokens)?;
            clause.place = place(tokens);
            clause.filling = filling(tokens, &written_type).unwrap_or_default();
            clause.written_type = Some(written_type);
        }
        clauses.push(clause);
    }
    Some(())
}

fn place(definition: Tokens<'_>) -> Option<Place> {
    match definition.rest {
        [.., after, Token::Word(name)] if after.is("AFTER") => Some(Place::After((*name).to_owned())),
        [.., after, Token::QuotedName(name)] if after.is("AFTER") => Some(Place::After(name.clone())),
        [.., last] if last.is("FIRST") => Some(Place::First),
        _ => None,
    }
}

fn filling(mut definition: Tokens<'_>, written_type: &WrittenType) -> Option<Filling> {
    // Depending on the server's settings, a timestamp is NOT NULL and has a default without saying so.
    let may_be_now = written_type.name == "timestamp" && !definition.has("NULL");
    if may_be_now || definition.has("AS AUTO_INCREMENT SERIAL KEY VERSIONING") {
        return None;
    }
    let is_nullable = !definition.has("NOT");
    if !definition.skip_past("DEFAULT") {
        return is_nullable.then_some(Filling::Null);
    }
    if definition.has("DEFAULT") {
        return None;
    }

    let ends_value = |token: &Token<'_>| token.is("NOT NULL COMMENT COLLATE CHECK FIRST AFTER");
    let length = 1 + definition.rest.iter().skip(1).take_while(|token| !ends_value(token)).count();
    let value = definition.rest.get(..length)?;
    let literal = match value {
        [word] if word.is("NULL") => return is_nullable.then_some(Filling::Null),
        [word] if word.is("TRUE FALSE") => u8::from(word.is("TRUE")).to_string(),
        // MariaDB has a mode in which this means NULL.
        [Token::Literal("")] if is_nullable => return None,
        [Token::Word(text) | Token::Literal(text)] => (*text).to_owned(),
        [Token::Word("b"), Token::Literal(bit @ ("0" | "1"))] => (*bit).to_owned(),
        [Token::Symbol('-'), Token::Word(digits)] => format!("-{digits}"),
        [Token::Word(whole), Token::Symbol('.'), Token::Word(fraction)] => format!("{whole}.{fraction}"),
        _ => return None,
    };
    written_type.stored(literal, matches!(value, [Token::Literal(_)])).map(Filling::Constant)
}
