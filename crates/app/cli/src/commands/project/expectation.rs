//! Implements `EXPECT` in the SQL tests that `daybook test` runs. The statement
//! `EXPECT relation | (query) VALUES (…), … | EMPTY` lists the rows that a view must have, in any order.
//!
//! The server compares them. The expected rows are inserted into a temporary table with the columns of the view, so they
//! need no casts, and `4.5` equals `4.50`.

use std::time::Duration;

use anyhow::bail;
use daybook_client::output::counted;
use daybook_text::{SqlError, Token, TokenCursor};

use crate::commands::sql::Client;

const EXPECTED: &str = "pg_temp.daybook_expected";
const SHOWN_ROWS_MAX: usize = 20;
/// A table's watermark, which is the event time up to which its windows are closed, advances once a second. The first
/// comparison waits for two such rounds, and the retries for ten more.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const RETRIES_MAX: usize = 100;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Expectation {
    /// The name or the query, as it can follow `FROM`.
    relation: String,
    /// `None` if there must be no rows.
    values: Option<String>,
}

impl Expectation {
    /// Reads the words after `EXPECT`.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let start = words.byte();
        if words.peek().is_some_and(|word| word.token == Token::LParen) {
            words.parenthesized()?;
        } else {
            words.name()?;
        }
        let relation = words.text_since(start).to_owned();

        if words.accept(&["EMPTY"]) {
            return words.expect_end().map(|()| Self { relation, values: None });
        }
        if !words.sees(&["VALUES"]) {
            return Err(words.unexpected("VALUES or EMPTY"));
        }
        Ok(Self { relation, values: Some(words.rest().to_owned()) })
    }

    /// The error lists the rows that differ. If a table has a watermark, rows can appear after their input was written, so
    /// the comparison is repeated for a limited time.
    pub fn check(&self, client: &mut Client) -> anyhow::Result<()> {
        if !client.rows("SELECT name FROM daybook.watermarks")?.is_empty() {
            // Otherwise the expectation of no rows would hold before the watermark could add any.
            std::thread::sleep(FIRST_PAUSE);
            for _ in 0..RETRIES_MAX {
                if self.differences(client)?.is_none() {
                    return Ok(());
                }
                std::thread::sleep(RETRY_PAUSE);
            }
        }

        let Some(differences) = self.differences(client)? else { return Ok(()) };
        let name = if self.relation.starts_with('(') { "the query" } else { &self.relation };
        bail!("{name} has other rows than expected{differences}")
    }

    /// One line for each row that differs. `None` if the rows are as expected.
    fn differences(&self, client: &mut Client) -> anyhow::Result<Option<String>> {
        let actual = format!("SELECT * FROM {} AS actual", self.relation);
        let (missing, unexpected) = match &self.values {
            None => (Vec::new(), client.rows(&actual)?),
            Some(values) => {
                let expected = format!("SELECT * FROM {EXPECTED}");
                client.execute(&format!("CREATE TEMPORARY TABLE {EXPECTED} AS {actual} WITH NO DATA"), None)?;
                client.execute(&format!("INSERT INTO {EXPECTED} {values}"), None)?;
                let missing = client.rows(&format!("{expected} EXCEPT ALL {actual}"))?;
                let unexpected = client.rows(&format!("{actual} EXCEPT ALL {expected}"))?;
                client.execute(&format!("DROP TABLE {EXPECTED}"), None)?;
                (missing, unexpected)
            }
        };
        let lines = [listed("- missing   ", missing), listed("+ unexpected", unexpected)].concat();
        Ok(Some(lines).filter(|lines| !lines.is_empty()))
    }
}

fn listed(label: &str, mut rows: Vec<Vec<Option<String>>>) -> String {
    rows.sort();
    let line = |row: &Vec<Option<String>>| {
        let cells = Vec::from_iter(row.iter().map(|cell| cell.as_deref().unwrap_or("NULL")));
        format!("\n  {label}  {}", cells.join(" | "))
    };

    let mut text = String::from_iter(rows.iter().take(SHOWN_ROWS_MAX).map(line));
    if rows.len() > SHOWN_ROWS_MAX {
        text += &format!("\n  {label}  and {}", counted((rows.len() - SHOWN_ROWS_MAX) as u64, "further row"));
    }
    text
}
