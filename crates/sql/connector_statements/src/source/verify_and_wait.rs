//! Parses two statements that ask about a source and leave its definition as it is. `WAIT FOR SOURCE` returns when the
//! log has everything that the database had committed before. `VERIFY SOURCE` compares the captured tables with the
//! database.
//!
//! ```sql
//! WAIT FOR SOURCE name [TIMEOUT milliseconds];
//! VERIFY SOURCE name [TABLE schema.table, …] [REPAIR];
//! ```

use std::time::Duration;

use daybook_text::{Token, TokenCursor};

use crate::source::{SqlError, TableName};

/// A statement about the source `name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceInquiry {
    pub name: String,
    pub action: InquiryAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InquiryAction {
    Wait {
        timeout: Option<Duration>,
    },
    /// Without `tables`, it concerns all.
    Verify {
        tables: Vec<TableName>,
        repairs: bool,
    },
}

impl SourceInquiry {
    /// Parses `WAIT FOR SOURCE` or `VERIFY SOURCE`. Returns `None` if the words begin another kind of statement.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let (name, action) = if words.accept(&["WAIT", "FOR", "SOURCE"]) {
            (words.identifier()?, read_wait(&mut words)?)
        } else if words.accept(&["VERIFY", "SOURCE"]) {
            (words.identifier()?, read_verify(&mut words)?)
        } else {
            return Ok(None);
        };

        words.expect_end()?;
        Ok(Some(Self { name, action }))
    }
}

fn read_wait(words: &mut TokenCursor<'_>) -> Result<InquiryAction, SqlError> {
    if !words.accept(&["TIMEOUT"]) {
        return Ok(InquiryAction::Wait { timeout: None });
    }

    let error = words.unexpected("milliseconds");
    let timeout_ms = words.literal().ok().and_then(|text| text.parse::<u32>().ok()).ok_or(error)?;
    Ok(InquiryAction::Wait { timeout: Some(Duration::from_millis(timeout_ms.into())) })
}

fn read_verify(words: &mut TokenCursor<'_>) -> Result<InquiryAction, SqlError> {
    let mut tables = Vec::new();
    if words.accept(&["TABLE"]) {
        while tables.is_empty() || words.accept_token(&Token::Comma) {
            tables.push(TableName::read(words)?);
        }
    }
    Ok(InquiryAction::Verify { tables, repairs: words.accept(&["REPAIR"]) })
}
