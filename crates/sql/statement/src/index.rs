//! Parses `CREATE INDEX`, `ALTER INDEX` and `DROP INDEX`. An index belongs to the definition of its table or view, so
//! `CREATE INDEX` becomes a change of that relation. `index_parts.rs` reads the list of columns and expressions.
//!
//! The option `members = 'label'` *places* an index: only the members of the cluster that have this label keep it. That
//! is the only thing that `ALTER INDEX` can change, so it becomes a `Kind::PlaceIndex`.

use daybook_query::{SqlError, view_options};
use daybook_sql_catalog::{IndexDefinition, IndexKind, MEMBERS_OPTION, check_label};
use daybook_text::{Token, TokenCursor};

use super::index_parts::index_parts;
use super::{Alter, AlterAction, Kind};

/// `gist` is the same as `gin` here, and `ivfflat` the same as `hnsw`.
const SEARCH_METHODS: [&str; 4] = ["GIN", "GIST", "HNSW", "IVFFLAT"];
/// These tune how PostgreSQL builds a search index.
const TUNING_OPTIONS: [&str; 5] = ["ef_construction", "fastupdate", "gin_pending_list_limit", "lists", "m"];

/// The rest of `CREATE [UNIQUE] INDEX [CONCURRENTLY] [[IF NOT EXISTS] name] ON relation [USING method] (parts)
/// [WITH (members = 'label')]`.
pub(super) fn create_index(mut words: TokenCursor<'_>, kind: IndexKind) -> Result<Kind, SqlError> {
    words.accept(&["CONCURRENTLY"]);
    let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
    let index = if words.sees(&["ON"]) { None } else { Some(words.identifier()?) };

    words.expect("ON")?;
    words.accept(&["ONLY"]);
    let written_name = words.name()?;
    let mut method = None;
    if words.accept(&["USING"]) && !words.accept_any(&["BTREE", "HASH"]) {
        method = SEARCH_METHODS.into_iter().find(|method| words.accept(&[method]));
        if method.is_none() || kind != IndexKind::Plain {
            return Err(words.unexpected(if method.is_none() {
                "btree, hash, gin or hnsw"
            } else {
                "btree for a unique index"
            }));
        }
    }

    let parts = index_parts(&mut words, method)?;
    words.accept(&["NULLS", "DISTINCT"]);
    let ignored = if method.is_some() { &TUNING_OPTIONS[..] } else { &[] };
    let label = words.accept(&["WITH"]).then(|| label_among(&mut words, ignored)).transpose()?.flatten();
    let options: [&[&str]; 3] = [&["WHERE"], &["INCLUDE"], &["NULLS", "NOT", "DISTINCT"]];
    if let Some(option) = options.into_iter().find(|option| words.sees(option)) {
        return Err(SqlError::unsupported(format!("an index with {} is not supported", option.join(" ")))
            .with_hint("omit it; instead of WHERE, index (CASE WHEN condition THEN value END)")
            .at(words.position()));
    }
    words.expect_end()?;

    let definition = IndexDefinition { label, ..IndexDefinition::new(parts, kind) };
    let action = AlterAction::CreateIndex { if_not_exists, index, definition };
    let tag = "CREATE INDEX";
    let name = written_name.stored();
    Ok(Kind::Alter(Alter { tag, kind: None, if_exists: false, name, written_name, action, new_schema: None }))
}

/// `ALTER INDEX [IF EXISTS] name SET (members = 'label') | RESET (members)`.
pub(super) fn alter_index(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect_all(&["ALTER", "INDEX"])?;
    let if_exists = words.accept(&["IF", "EXISTS"]);
    let name = words.name()?;

    let label = if words.accept(&["SET"]) {
        Some(label(&mut words)?)
    } else if words.accept(&["RESET"]) {
        words.expect_token(&Token::LParen)?;
        words.expect("MEMBERS")?;
        words.expect_token(&Token::RParen)?;
        None
    } else {
        return Err(SqlError::unsupported("this form of ALTER is not supported")
            .with_hint("drop the index, and create it again")
            .at(words.position()));
    };
    words.expect_end()?;
    Ok(Kind::PlaceIndex { if_exists, name, label })
}

/// Reads `(members = 'label')`.
pub(super) fn label(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    let at = words.position();
    label_among(words, &[])?.ok_or_else(|| only_members().at(at))
}

fn label_among(words: &mut TokenCursor<'_>, ignored: &[&str]) -> Result<Option<String>, SqlError> {
    let at = words.position();
    let mut options = view_options(words)?;
    let label = options.remove(MEMBERS_OPTION);
    if options.keys().any(|name| !ignored.contains(&name.as_str())) {
        return Err(only_members().at(at));
    }
    label.map(|label| check_label(&label).map(|()| label)).transpose()
}

fn only_members() -> SqlError {
    SqlError::unsupported("only the option members is supported here").with_hint("omit the others")
}

/// `DROP INDEX [CONCURRENTLY] [IF EXISTS] name [CASCADE | RESTRICT]`.
pub(super) fn drop_index(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect_all(&["DROP", "INDEX"])?;
    words.accept(&["CONCURRENTLY"]);
    let if_exists = words.accept(&["IF", "EXISTS"]);
    let name = words.name()?;

    words.accept_any(&["CASCADE", "RESTRICT"]);
    words.expect_end()?;
    Ok(Kind::DropIndex { if_exists, name })
}
