//! SQL text: tokens, the cursor that statement parsers use, and the error of a statement.
//!
//! This crate must not depend on DataFusion or Arrow, because PostgreSQL capture uses it and builds without them.
//!
//! Where to look:
//!
//! - `token`, `cursor`: splitting a statement into tokens, and reading them.
//! - `canonical`: printing a statement for a script that psql runs.
//! - `identifier`, `name_lists`: quoting and parsing names.
//! - `scope`, `references`: what the names in a stored statement refer to, and how it is shown after a rename.
//! - `bound_columns`: the same for the names of columns.
//! - `error`, `sqlstate`: `SqlError` and its codes.
//!
//! `docs/design/definitions.md` explains how stored statements keep their meaning.

mod bound_columns;
mod canonical;
mod cursor;
mod error;
mod identifier;
mod name_lists;
mod references;
mod scope;
pub mod sqlstate;
mod token;

pub use bound_columns::{
    BOUND_ALIAS, BoundColumn, BoundColumns, CAUSE_COLUMNS, ColumnMatch, FindColumns, PolicyRow, PresentColumn,
    VERSION_COLUMNS, Wording,
};
pub use canonical::canonical;
pub use cursor::TokenCursor;
pub use error::{ErrorCause, Rule, SqlError};
pub use identifier::{
    PUBLIC, QualifiedName, SYSTEM_SCHEMAS, TEMPORARY, TEMPORARY_PREFIX, is_temporary, quote_identifier, quoted,
    stored_name, written_name,
};
pub use name_lists::{parse_dotted, parse_identifiers, parse_name, words_of};
pub use scope::{NewNames, Scope};
pub use sqlparser::tokenizer::Token;
pub use token::{SpannedToken, byte_of, is_keyword, refuse_zero_byte, tokenize};
