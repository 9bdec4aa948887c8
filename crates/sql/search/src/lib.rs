//! Full-text search, trigrams and the distances of vectors, with the results of PostgreSQL. This crate knows neither plans nor Arrow.
//!
//! A text is divided into *tokens*, such as words, numbers and addresses. A *configuration* drops the stop words among them,
//! and reduces each other token to a *lexeme*. A *vector* lists the lexemes of a document with their positions, and a *query*
//! is a condition on them.
//!
//! Invariant: a result depends only on its arguments, and has the same bits on every machine, because views store it.
//!
//! Where to look:
//!
//! - From a text to lexemes: `tokens` and `configuration`.
//! - The two types: `vector` and `query`. `syntax` has what their texts share.
//! - Their uses: `matching`, `rank` and `headline`.
//! - Similar spellings: `trigrams` and `unaccent`.
//! - What an index must find for a condition: `requirement`.
//! - The vectors of pgvector, here called *points*: `distance`, and `graph` for an approximate search.
//!
//! `tests/promises/text_search.py` compares the results with PostgreSQL's.

mod configuration;
mod distance;
mod graph;
mod headline;
mod matching;
mod query;
mod rank;
mod requirement;
mod syntax;
mod tokens;
mod trigrams;
mod unaccent;
mod vector;

use daybook_text::{SqlError, sqlstate};

pub use configuration::{Configuration, LexemeCache, NEWER_STEMS};
pub use distance::{Metric, Point};
pub use graph::{Graph, GraphSearch};
pub use headline::headline;
pub use query::{Operator, QUERY_PARTS_MAX, Query};
pub use rank::Ranking;
pub use requirement::Requirement;
pub use trigrams::{Extent, Trigrams};
pub use unaccent::unaccent;
pub use vector::{TextVector, Weight};

type Result<T> = std::result::Result<T, SqlError>;

/// For the loops whose work grows with the product of two lengths.
fn check_interruption() -> Result<()> {
    match daybook_account::current_interruption() {
        Some(_) => Err(SqlError::new(sqlstate::QUERY_CANCELED, "the computation was canceled")),
        None => Ok(()),
    }
}

/// Each character becomes one character, whatever its neighbors are.
fn lowercase(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.chars().filter_map(|char| char.to_lowercase().next()).collect()
}
