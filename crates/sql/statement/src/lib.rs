//! Parses the text that a client sends into statements. This is the first stage of a SQL session.
//!
//! [`Statement::split`] divides a text at its semicolons, and chooses a parser by the first keywords. Queries are
//! parsed by the library sqlparser. Most other statements have a small parser here, one module for each family, because
//! they have syntax that only Daybook has. [`Kind`] lists all results. Nothing here reads the catalog, so names are not
//! resolved yet.
//!
//! `docs/design/queries.md` shows the later stages.

mod acl;
mod alter;
mod alter_table;
mod comment;
mod copy;
mod copy_format;
mod create_and_drop;
mod cursor;
mod effect;
mod erase;
mod grant;
mod index;
mod index_parts;
mod merge;
mod normalized;
mod owner;
mod policy;
mod project;
pub mod query;
mod rename;
mod role;
mod role_limit;
mod setting;
mod shape;
mod show;
mod size_limits;
mod source;
mod subscribe;
mod table;
mod topic;
mod transaction;
pub mod write;

use std::sync::Arc;

use daybook_connector_statements::sink::{ConnectionStatement, SinkStatement};
use daybook_connector_statements::source::{SourceInquiry, SourceKind, SourceStatement};
use daybook_query::{CreateFunction, CreateView, RoleName, SqlError};
use daybook_text::{QualifiedName, SpannedToken, Token, TokenCursor, is_keyword, is_temporary, sqlstate, tokenize};

pub use acl::AclStatement;
pub use alter::{Alter, AlterAction};
pub use alter_table::TableAction;
pub use comment::{Comment, CommentTarget};
pub use copy::{CopyFile, CopyOut};
pub use copy_format::CopyFormat;
pub use create_and_drop::{Drop, DropKind};
pub use cursor::{Count, CursorStatement};
pub use effect::Effect;
pub use erase::{Erase, EraseOptions};
pub use grant::{Grant, GrantTarget, ObjectClass, Objects, Rules};
pub use normalized::Normalized;
pub use owner::{AlterOwner, OwnerStatement};
pub use policy::{PolicyAction, PolicyStatement};
pub use project::{Project, has_same_words};
pub use query::QueryStatement;
pub use rename::Rename;
pub use role::{Password, RoleOptions, RoleStatement};
pub use role_limit::limit_text;
pub use setting::SettingStatement;
pub use shape::{Constant, Shape, ShapedQuery};
pub use show::{Show, Shown};
pub use size_limits::check_column_count;
pub use source::TableOfSource;
pub use subscribe::Subscribe;
pub use table::{Like, NewTable, TableElement, TableForm, TableLike, TableOfQuery};
pub use topic::{AlterTopic, NewTopic, TopicTarget};
pub use transaction::{Modes, TransactionStatement};
use write::{Truncate, Write};

/// Maximum statements per query text.
const STATEMENTS_MAX: usize = 10_000;

/// One statement of a text. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Statement {
    pub text: Arc<str>,
    /// The character offset of the statement in the query text.
    pub offset: usize,
    pub kind: Arc<Kind>,
    /// `None` if `pg_stat_statements` does not count the statement.
    pub normalized: Option<Arc<Normalized>>,
}

/// The kind and contents of a statement. Until it is resolved, its stored names are those in the schema `public`.
#[derive(Debug)]
pub enum Kind {
    Empty,
    Query(QueryStatement),
    /// A query that a client has sent alone, and that can have a shared plan.
    Shaped(ShapedQuery),
    Subscribe(Subscribe),
    Explain {
        analyze: bool,
        verbose: bool,
        statement: Box<Kind>,
    },
    ExplainView(QualifiedName),
    Copy(CopyOut),
    CopyIn(Box<Write>, crate::CopyFormat),
    Write(Box<Write>),
    /// One write for each clause that does something. Those that insert come last.
    Merge(Vec<Write>),
    Truncate(Truncate),
    Erase(Box<Erase>),
    CreateTable(Box<NewTable>),
    TableOfSource(TableOfSource),
    Source(SourceStatement),
    SourceInquiry(SourceInquiry),
    Sink(SinkStatement),
    Connection(ConnectionStatement),
    CreateView(CreateView),
    CreateFunction(Box<CreateFunction>),
    Drop(Drop),
    Alter(Alter),
    Rename(Rename),
    /// `ALTER INDEX` with the option `members`. `None` removes it.
    PlaceIndex {
        if_exists: bool,
        name: QualifiedName,
        label: Option<String>,
    },
    DropIndex {
        if_exists: bool,
        name: QualifiedName,
    },
    CreateSchema {
        if_not_exists: bool,
        /// `None` if the schema is named after its owner.
        name: Option<String>,
        owner: Option<RoleName>,
    },
    Comment(Comment),
    DiscardTemporary,
    Owner(OwnerStatement),
    Show(Show),
    Refresh(QualifiedName),
    Grant(Grant),
    Acl(AclStatement),
    CreateTopic(NewTopic),
    AlterTopic(AlterTopic),
    Policy(Box<PolicyStatement>),
    Project(Project),
    Role(RoleStatement),
    /// SET SESSION AUTHORIZATION.
    SetSessionUser(String),
    Setting(SettingStatement),
    Transaction(TransactionStatement),
    Cursor(CursorStatement),
    Prepare {
        name: String,
        statement: Statement,
    },
    Execute {
        name: String,
        arguments: Option<QueryStatement>,
    },
    /// Accepted for client compatibility; has no effect.
    Nothing {
        tag: &'static str,
    },
}

impl Statement {
    /// Parses the statements of `text`. Fails if any of them is invalid.
    pub fn split(text: &str, source_kinds: &[SourceKind]) -> Result<Vec<Self>, SqlError> {
        let words = tokenize(text)?;
        let mut statements = Vec::new();
        for part in words.split(|word| word.token == Token::SemiColon).filter(|part| !part.is_empty()) {
            if statements.len() == STATEMENTS_MAX {
                return Err(SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    format!("the query text has more than {STATEMENTS_MAX} statements"),
                ));
            }
            size_limits::check(part)?;
            statements.push(Self::of(text, part, source_kinds)?);
        }
        if statements.is_empty() {
            statements.push(Self { text: "".into(), offset: 0, kind: Arc::new(Kind::Empty), normalized: None });
        }
        Ok(statements)
    }

    /// Parses one statement from `part`, a slice of the tokens of `text`.
    fn of(text: &str, part: &[SpannedToken], source_kinds: &[SourceKind]) -> Result<Self, SqlError> {
        let start = part.first().map_or(0, |word| word.start);
        let end = part.last().map_or(0, |word| word.end);
        let own = &text[start..end];
        let offset = text[..start].chars().count();
        let moved: Vec<SpannedToken> = part
            .iter()
            .map(|word| SpannedToken { start: word.start - start, end: word.end - start, ..word.clone() })
            .collect();
        let kind = parse(TokenCursor::new(own, &moved), source_kinds).map_err(|error| error.moved_by(offset))?;
        let normalized = is_counted(&kind).then(|| {
            let tokens = Vec::from_iter(moved.iter().map(|word| word.start..word.end));
            Arc::new(Normalized::of(own, &tokens))
        });
        Ok(Self { text: own.into(), offset, kind: Arc::new(kind), normalized })
    }

    /// Keeps a statement that the server itself has written out of `pg_stat_statements`.
    pub fn uncounted(self) -> Self {
        Self { normalized: None, ..self }
    }

    /// The statement's text, without the semicolon.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The character offset of the statement in the query text.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// The first keyword, for messages.
    pub fn verb(&self) -> String {
        self.text.chars().take_while(char::is_ascii_alphabetic).map(|letter| letter.to_ascii_uppercase()).collect()
    }

    /// Whether the statement is empty.
    pub fn is_empty(&self) -> bool {
        matches!(*self.kind, Kind::Empty)
    }
}

/// A subscription runs for as long as its client wants, so its duration is not a cost. A FETCH counts for its cursor.
fn is_counted(kind: &Kind) -> bool {
    match kind {
        Kind::Empty | Kind::Subscribe(_) | Kind::Cursor(CursorStatement::Fetch { .. }) => false,
        Kind::Cursor(CursorStatement::Declare { statement, .. }) => is_counted(&statement.kind),
        _ => true,
    }
}

fn parse(words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Kind, SqlError> {
    let Some(first) = words.peek() else { return Ok(Kind::Empty) };
    let Token::Word(word) = &first.token else {
        // A parenthesized SELECT, or an error that sqlparser will report.
        return Ok(Kind::Query(QueryStatement::parse(words)?));
    };
    if let Some(owner) = OwnerStatement::read(words.clone())? {
        return Ok(Kind::Owner(owner));
    }
    if let Some(rename) = Rename::read(words.clone())? {
        return Ok(Kind::Rename(rename));
    }
    if let Some(policy) = PolicyStatement::read(words.clone())? {
        return Ok(Kind::Policy(Box::new(policy)));
    }
    if let Some(sink) = SinkStatement::read(words.clone())? {
        return Ok(Kind::Sink(sink));
    }
    if let Some(inquiry) = SourceInquiry::read(words.clone())? {
        return Ok(Kind::SourceInquiry(inquiry));
    }
    if let Some(connection) = ConnectionStatement::read(words.clone())? {
        return Ok(Kind::Connection(connection));
    }

    match word.value.to_ascii_uppercase().as_str() {
        "INSERT" | "UPDATE" | "DELETE" => Ok(Kind::Write(Box::new(Write::parse(words)?))),
        "WITH" if Write::follows_with(words.clone()) => Ok(Kind::Write(Box::new(Write::parse(words)?))),
        "MERGE" => merge::parse(words).map(Kind::Merge),
        "WITH" if merge::follows_with(words.clone()) => merge::parse(words).map(Kind::Merge),
        "TRUNCATE" => write::truncate(words).map(Kind::Truncate),
        "ERASE" => Erase::parse(words).map(|erase| Kind::Erase(Box::new(erase))),
        "SELECT" | "VALUES" | "WITH" | "TABLE" => Ok(Kind::Query(QueryStatement::parse(words)?)),
        "SUBSCRIBE" => Ok(Kind::Subscribe(Subscribe::parse(words)?)),
        "EXPLAIN" => explain(words, source_kinds),
        "COPY" => copy::parse(words),
        "APPLY" => Project::parse(words, source_kinds).map(Kind::Project),
        _ if RoleStatement::begins(&words) => RoleStatement::parse(words).map(Kind::Role),
        "ALTER" if words.sees(&["ALTER", "DEFAULT", "PRIVILEGES"]) => Grant::parse_defaults(words).map(Kind::Grant),
        verb @ ("CREATE" | "DROP") if words.sees(&[verb, "ACL"]) => AclStatement::parse(words).map(Kind::Acl),
        "CREATE" if words.sees(&["CREATE", "TOPIC"]) => NewTopic::parse(words).map(Kind::CreateTopic),
        "CREATE" if words.sees(&["CREATE", "EXTENSION"]) => create_extension(words),
        "CREATE" => create_and_drop::create(words, source_kinds),
        "DROP" | "ALTER" | "PREVIEW"
            if words.remaining().get(1).is_some_and(|word| is_keyword(&word.token, "SOURCE")) =>
        {
            source::parse(&words, source_kinds)
        }
        "DROP" if words.sees(&["DROP", "INDEX"]) => index::drop_index(words),
        "DROP" => Ok(Kind::Drop(Drop::parse(words)?)),
        "ALTER" if words.sees(&["ALTER", "TOPIC"]) => AlterTopic::parse(words).map(Kind::AlterTopic),
        "ALTER" if words.sees(&["ALTER", "INDEX"]) => index::alter_index(words),
        "ALTER" => Alter::parse(words).map(Kind::Alter),
        "COMMENT" => Comment::parse(words).map(Kind::Comment),
        "REFRESH" => create_and_drop::refresh(words),
        "GRANT" | "REVOKE" => Ok(Kind::Grant(Grant::parse(words)?)),
        "SET" | "RESET" => setting::parse(words),
        "SHOW" => show::parse(words),
        "DESCRIBE" | "DESC" => show::describe(words),
        "BEGIN" | "START" | "COMMIT" | "END" | "ROLLBACK" | "ABORT" | "SAVEPOINT" | "RELEASE" => {
            Ok(Kind::Transaction(TransactionStatement::parse(words)?))
        }
        "DECLARE" | "FETCH" | "MOVE" | "CLOSE" => Ok(Kind::Cursor(CursorStatement::parse(words, source_kinds)?)),
        "PREPARE" => prepare(words, source_kinds),
        "EXECUTE" => execute(words),
        "DEALLOCATE" => deallocate(words),
        "DISCARD" => discard(words),
        "LOCK" => lock(words),
        "UNLISTEN" => Ok(Kind::Nothing { tag: "UNLISTEN" }),
        "ANALYZE" => Ok(Kind::Nothing { tag: "ANALYZE" }),
        "VACUUM" => Ok(Kind::Nothing { tag: "VACUUM" }),
        other => Err(refused(other, &words)),
    }
}

/// `pg_dump` takes the weakest lock, which lets all reads and writes continue. Daybook accepts that one, and locks nothing.
fn lock(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("LOCK")?;
    words.accept(&["TABLE"]);
    loop {
        words.accept(&["ONLY"]);
        words.name()?;
        if !words.accept_token(&Token::Comma) {
            break;
        }
    }

    if !words.accept(&["IN", "ACCESS", "SHARE", "MODE"]) {
        let error = SqlError::unsupported("a table can be locked only IN ACCESS SHARE MODE");
        return Err(error.with_hint("lock its rows with SELECT … FOR UPDATE").at_byte(words.text, 0));
    }
    words.accept(&["NOWAIT"]);
    words.expect_end()?;
    Ok(Kind::Nothing { tag: "LOCK TABLE" })
}

/// These extensions always exist, but instructions for PostgreSQL begin by creating them.
fn create_extension(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect_all(&["CREATE", "EXTENSION"])?;
    words.accept(&["IF", "NOT", "EXISTS"]);
    let at = words.byte();
    let name = words.identifier()?;
    if !matches!(&*name, "btree_gin" | "pg_stat_statements" | "pg_trgm" | "unaccent" | "vector") {
        let error = SqlError::unsupported(format!("extension \"{name}\" is not available"));
        return Err(error.with_hint("remove this statement; extensions cannot be installed").at_byte(words.text, at));
    }

    words.accept(&["WITH"]);
    if words.accept(&["SCHEMA"]) {
        words.identifier()?;
    }
    words.expect_end()?;
    Ok(Kind::Nothing { tag: "CREATE EXTENSION" })
}

fn refused(verb: &str, words: &TokenCursor<'_>) -> SqlError {
    let unsupported = |what: &str, hint: &str| SqlError::unsupported(what).with_hint(hint).at_byte(words.text, 0);
    match verb {
        "LISTEN" | "NOTIFY" => {
            unsupported("LISTEN and NOTIFY are not supported", "SUBSCRIBE (SELECT …) streams the changes of a query")
        }
        "CALL" | "DO" => unsupported("procedures are not supported", "run the query directly"),
        _ => words.unexpected("a statement: SELECT, SUBSCRIBE, CREATE, DROP, EXPLAIN, SHOW, SET, COPY, BEGIN, …"),
    }
}

fn explain(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Kind, SqlError> {
    words.expect("EXPLAIN")?;
    let mut analyze = false;
    let mut verbose = false;
    let is_options = |words: &TokenCursor<'_>| {
        let starts = ["SELECT", "WITH", "VALUES", "("];
        let second = words.remaining().get(1).map(|word| word.token.to_string().to_ascii_uppercase());
        words.peek().is_some_and(|word| word.token == Token::LParen)
            && second.is_some_and(|second| !starts.contains(&second.as_str()))
    };
    if is_options(&words) {
        let (options, _) = words.parenthesized()?;
        for option in options.split(',') {
            let mut parts = option.split_whitespace();
            let name = parts.next().unwrap_or_default().to_ascii_lowercase();
            let value = parts.next().unwrap_or_default().trim_matches(['\'', '"']).to_ascii_lowercase();
            let on = !matches!(value.as_str(), "false" | "off" | "0");
            match name.as_str() {
                "analyze" => analyze = on,
                "verbose" => verbose = on,
                "format" if value != "text" => {
                    return Err(SqlError::unsupported(format!("EXPLAIN does not support the format \"{value}\""))
                        .with_hint("omit FORMAT to get the plan as text"));
                }
                // The other options only select additional output in PostgreSQL.
                _ => {}
            }
        }
    } else {
        analyze = words.accept(&["ANALYZE"]);
        verbose = words.accept(&["VERBOSE"]);
    }
    if words.accept(&["MATERIALIZED", "VIEW"]) || words.accept(&["VIEW"]) {
        let name = words.name()?;
        words.expect_end()?;
        return Ok(Kind::ExplainView(name));
    }
    let shift = words.byte();
    let inner = parse(TokenCursor::new(words.rest(), &rebased(words.remaining(), shift)), source_kinds);
    let inner = inner.map_err(|error| error.moved_by(words.text[..shift].chars().count()))?;
    match inner {
        Kind::Query(_) | Kind::CreateView(_) | Kind::Subscribe(_) => {
            Ok(Kind::Explain { analyze, verbose, statement: Box::new(inner) })
        }
        _ => Err(SqlError::unsupported(
            "EXPLAIN supports SELECT, SUBSCRIBE, CREATE MATERIALIZED VIEW and MATERIALIZED VIEW name",
        )
        .at_byte(words.text, shift)),
    }
}

/// TokenCursor of a text that begins `shift` bytes later.
pub fn rebased(words: &[SpannedToken], shift: usize) -> Vec<SpannedToken> {
    let moved = |word: &SpannedToken| SpannedToken { start: word.start - shift, end: word.end - shift, ..word.clone() };
    words.iter().map(moved).collect()
}

fn prepare(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Kind, SqlError> {
    words.expect("PREPARE")?;
    let name = words.identifier()?;
    if words.peek().is_some_and(|word| word.token == Token::LParen) {
        // Parameter types are inferred from context.
        words.parenthesized()?;
    }
    words.expect("AS")?;
    let shift = words.byte();
    let statement = Statement::of(words.text, words.remaining(), source_kinds)?;
    match *statement.kind {
        Kind::Query(_) | Kind::Write(_) | Kind::Merge(_) | Kind::Subscribe(_) => Ok(Kind::Prepare { name, statement }),
        _ => Err(SqlError::syntax("PREPARE requires SELECT, INSERT, UPDATE or DELETE").at_byte(words.text, shift)),
    }
}

fn execute(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("EXECUTE")?;
    let name = words.identifier()?;
    let arguments = if words.is_end() {
        None
    } else {
        let (arguments, _) = words.parenthesized()?;
        Some(QueryStatement::from_text(&format!("SELECT {arguments}"))?)
    };
    words.expect_end()?;
    Ok(Kind::Execute { name, arguments })
}

fn deallocate(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("DEALLOCATE")?;
    words.accept(&["PREPARE"]);
    let name = if words.accept(&["ALL"]) { None } else { Some(words.identifier()?) };
    words.expect_end()?;
    Ok(Kind::Setting(SettingStatement::Deallocate(name)))
}

fn discard(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("DISCARD")?;
    if words.accept(&["ALL"]) {
        return Ok(Kind::Setting(SettingStatement::DiscardAll));
    }
    if words.accept_any(&["TEMP", "TEMPORARY"]) {
        return words.expect_end().map(|()| Kind::DiscardTemporary);
    }
    if words.accept_any(&["PLANS", "SEQUENCES"]) {
        return Ok(Kind::Nothing { tag: "DISCARD" });
    }
    Err(words.unexpected("ALL"))
}

/// The setting that SET ROLE changes.
pub const ROLE: &str = "role";

impl Statement {
    /// If this is a `DEALLOCATE` of one statement, its name.
    pub fn deallocated(&self) -> Option<&str> {
        if let Kind::Setting(SettingStatement::Deallocate(name)) = &*self.kind { name.as_deref() } else { None }
    }

    /// Whether it creates a temporary table or view. Its names must be resolved.
    pub fn creates_temporary(&self) -> bool {
        match &*self.kind {
            Kind::CreateTable(table) => is_temporary(&table.name),
            Kind::CreateView(view) => is_temporary(&view.name),
            _ => false,
        }
    }
}
