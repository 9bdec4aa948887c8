//! Parses `APPLY PROJECT name [DRY RUN] [WITHOUT CONNECTORS] AS $$ statements $$`.
//!
//! A *project* is a folder of `CREATE` statements. `daybook apply` sends all of them in this one statement, and the
//! server creates, changes and drops the SQL objects (*definitions*) of the project until they match these statements.

use daybook_connector_statements::source::SourceKind;
use daybook_query::SqlError;
use daybook_text::{Token, TokenCursor};

use crate::Statement;

const NAME_BYTES_MAX: usize = 63;

/// The definitions that a project should have.
#[derive(Debug)]
pub struct Project {
    pub name: String,
    /// Whether it only lists the changes.
    pub is_dry_run: bool,
    /// False if connections, sources, the tables that sources copy, and sinks are omitted, as in a test.
    pub has_connectors: bool,
    /// Their offsets refer to the text of the whole statement.
    pub statements: Vec<Statement>,
}

impl Project {
    pub fn parse(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Self, SqlError> {
        words.expect_all(&["APPLY", "PROJECT"])?;
        let name = words.identifier()?;
        if name.len() > NAME_BYTES_MAX {
            return Err(SqlError::invalid_parameter(format!(
                "the name of a project has at most {NAME_BYTES_MAX} bytes"
            )));
        }
        let is_dry_run = words.accept(&["DRY", "RUN"]);
        let has_connectors = !words.accept(&["WITHOUT", "CONNECTORS"]);
        words.expect("AS")?;

        // Within dollar quotes, each character has the position that the client has given it.
        let Some((start, Token::DollarQuotedString(script))) = words.peek().map(|word| (word.start, &word.token))
        else {
            return Err(words.unexpected("statements between $$ and $$"));
        };
        words.advance();
        words.expect_end()?;

        let quote = format!("${}$", script.tag.as_deref().unwrap_or_default());
        let offset = words.text[..start].chars().count() + quote.chars().count();
        if Self::is_in(&script.value) {
            return Err(SqlError::syntax("a project cannot contain APPLY PROJECT"));
        }
        let mut statements = Statement::split(&script.value, source_kinds).map_err(|error| error.moved_by(offset))?;
        statements.retain(|statement| !statement.is_empty());
        statements.iter_mut().for_each(|statement| statement.offset += offset);
        Ok(Self { name, is_dry_run, has_connectors, statements })
    }

    /// Parsing nested projects could exhaust the stack.
    fn is_in(script: &str) -> bool {
        let words = daybook_text::tokenize(script).unwrap_or_default();
        (0..words.len()).any(|at| TokenCursor::new(script, &words[at..]).sees(&["APPLY", "PROJECT"]))
    }
}

/// Whether two statements differ only in spaces, comments, the case of keywords, and clauses that affect only their execution.
pub fn has_same_words(one: &str, other: &str) -> bool {
    const IGNORED: [&[&str]; 4] =
        [&["OR", "REPLACE"], &["IF", "NOT", "EXISTS"], &["WITH", "NO", "DATA"], &["WITH", "DATA"]];

    let words_of = |text: &str| {
        let tokens = daybook_text::tokenize(text).ok()?;
        let mut cursor = TokenCursor::new(text, &tokens);
        let mut words = Vec::new();
        while let Some(next) = cursor.peek() {
            if IGNORED.iter().any(|clause| cursor.accept(clause)) {
                continue;
            }
            words.push(match &next.token {
                Token::Word(word) if word.quote_style.is_none() => word.value.to_lowercase(),
                _ => text[next.start..next.end].to_owned(),
            });
            cursor.advance();
        }
        Some(words)
    };
    words_of(one).is_some_and(|one| Some(one) == words_of(other))
}
