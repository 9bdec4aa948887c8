//! Sends many rows with one statement, as one array of texts per column, and finds the rows that make it fail.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use daybook_sink_target::{RefusedRow, TargetError};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};

use super::connection::{Connection, failure, field, is_caused_by_row, message, with_timeout};
use crate::row_text::RowText;

/// Some columns of some rows of a batch.
#[derive(Default)]
pub(super) struct TextRows {
    width: usize,
    text: String,
    pub rows: Vec<TextRow>,
    pub refused: Vec<RefusedRow>,
}

pub(super) struct TextRow {
    /// The index in the batch.
    pub row: usize,
    /// Parts of [`TextRows::text`].
    cells: Vec<Option<Range<usize>>>,
}

impl TextRows {
    pub fn new(width: usize) -> Self {
        Self { width, ..Self::default() }
    }

    pub fn of(source: &mut RowText, rows: &[usize], columns: &[usize]) -> Self {
        let mut all = Self::new(columns.len());
        for &row in rows {
            let cells = columns.iter().map(|column| match source.cell(row, *column)? {
                Some(text) if text.contains('\0') => Err("PostgreSQL cannot store a zero byte in a text".to_owned()),
                text => Ok(text.map(|text| all.append(text))),
            });

            match cells.collect() {
                Ok(cells) => all.rows.push(TextRow { row, cells }),
                Err(reason) => all.refused.push(RefusedRow { row, reason }),
            }
        }
        all
    }

    /// The keys that a scan has returned.
    pub fn of_ids(ids: &[Bytes], width: usize) -> Result<Self, TargetError> {
        let mut all = Self::new(width);
        for (row, id) in ids.iter().enumerate() {
            let texts: Vec<Option<String>> = serde_json::from_slice(id).map_err(TargetError::invalid)?;
            let cells = (0..width).map(|column| Some(all.append(texts.get(column)?.as_ref()?))).collect();
            all.rows.push(TextRow { row, cells });
        }
        Ok(all)
    }

    /// Removes and returns the rows that have NULL in one of `columns`.
    pub fn take_with_null(&mut self, columns: &[usize]) -> Vec<TextRow> {
        self.rows.extract_if(.., |row| columns.iter().any(|column| row.cells[*column].is_none())).collect()
    }

    /// Refuses the rows for which `query` fails or returns the name of a column.
    pub async fn refuse_changed(&mut self, connection: &Connection, query: Option<&str>) -> Result<(), TargetError> {
        let Some(query) = query else { return Ok(()) };
        for (row, found) in self.execute(connection, query).await? {
            let column: String = field(&found, "changed")?;
            let reason = format!("the column {column} would change the value; give it a wider type");
            self.refused.push(RefusedRow { row, reason });
        }

        let refused = BTreeSet::from_iter(self.refused.iter().map(|refused| refused.row));
        self.rows.retain(|cells| !refused.contains(&cells.row));
        Ok(())
    }

    /// Runs `statement` inside a transaction. If a row makes it fail, both halves are tried in order, until that row is alone
    /// and can be refused. Returns each result with the index in the batch that belongs to its column `ordinal`.
    pub async fn execute(
        &mut self,
        connection: &Connection,
        statement: &str,
    ) -> Result<Vec<(usize, Row)>, TargetError> {
        let mut results = Vec::new();
        let mut parts = Vec::from_iter((!self.rows.is_empty()).then_some(&self.rows[..]));
        while let Some(part) = parts.pop() {
            connection.run("SAVEPOINT part").await?;
            let error = match with_timeout(self.send(connection, statement, part)).await? {
                Ok(found) => {
                    connection.run("RELEASE part").await?;
                    for result in found {
                        let at = (field::<i64>(&result, "ordinal")? as usize).wrapping_sub(1);
                        results.extend(part.get(at).map(|cells| (cells.row, result)));
                    }
                    continue;
                }
                Err(error) if is_caused_by_row(&error) => error,
                Err(error) => return Err(failure(error)),
            };

            connection.run("ROLLBACK TO part; RELEASE part").await?;
            match part {
                [only] => self.refused.push(RefusedRow { row: only.row, reason: message(&error) }),
                _ => parts.extend([&part[part.len() / 2..], &part[..part.len() / 2]]),
            }
        }
        Ok(results)
    }

    /// Lets PostgreSQL check the rights, columns and unique index that `statement` needs, without running it.
    pub async fn explain(&self, connection: &Connection, statement: &str, key: &str) -> Result<(), TargetError> {
        match self.send(connection, &format!("EXPLAIN {statement}"), &[]).await {
            Err(error) if error.code() == Some(&SqlState::INVALID_COLUMN_REFERENCE) => {
                Err(TargetError::Invalid(format!(
                    "the table has no primary key or unique index on ({key}), the key of the sink; add one, or drop the table so that the sink creates it"
                )))
            }
            other => other.map(drop).map_err(failure),
        }
    }

    async fn send(
        &self,
        connection: &Connection,
        statement: &str,
        rows: &[TextRow],
    ) -> Result<Vec<Row>, tokio_postgres::Error> {
        let cell = |row: &TextRow, column: usize| row.cells[column].clone().map(|range| &self.text[range]);
        let arrays = Vec::from_iter((0..self.width).map(|at| Vec::from_iter(rows.iter().map(|row| cell(row, at)))));

        let parameters = Vec::from_iter(arrays.iter().map(|array| (array as &(dyn ToSql + Sync), Type::TEXT_ARRAY)));
        connection.client.query_typed(statement, &parameters).await
    }

    fn append(&mut self, text: &str) -> Range<usize> {
        self.text.push_str(text);
        self.text.len() - text.len()..self.text.len()
    }
}
