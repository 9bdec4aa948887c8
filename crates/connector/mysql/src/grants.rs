//! Finds out which tables and columns the MySQL user of a source may select. The binlog has all columns, whatever the
//! grants are, so the source must itself omit the others.
//!
//! `information_schema` does not show the grants of roles. So the server is asked for a table or a column that does not
//! exist: it says so only to a user who could select it.
//!
//! These are methods of [`Connection`] (`connection.rs`), a session of that user. The numbers are MySQL's error codes.

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use mysql_async::Error;
use mysql_async::prelude::Queryable;

use crate::binlog_bytes::hex;
use crate::connection::{Connection, answer, quote, quote_table};

const ABSENT: &str = "daybook checks its grants";

const DENIED: [u16; 3] = [1044, 1142, 1143];
const UNKNOWN_COLUMN: u16 = 1054;
const UNKNOWN_INDEX: u16 = 1176;
const UNKNOWN_DATABASE_OR_TABLE: [u16; 2] = [1049, 1146];

impl Connection {
    /// Whether the user may select every column of every table of the database.
    pub async fn has_database_grant(&mut self, schema: &str) -> Result<bool, CaptureError> {
        let code = self.refusal(&format!("SELECT 1 FROM {}.{}", quote(schema), quote(ABSENT))).await?;
        Ok(!DENIED.contains(&code))
    }

    /// Whether the user may select every column that the table has or had. The table need not exist any more.
    pub async fn has_table_grant(&mut self, name: &TableName) -> Result<bool, CaptureError> {
        let table = quote_table(name);
        let mut code = self.refusal(&format!("SELECT {} FROM {table} LIMIT 0", quote(ABSENT))).await?;
        if UNKNOWN_DATABASE_OR_TABLE.contains(&code) {
            // The table is gone. The server also says that to a user who has a grant for only some columns, but it
            // denies `SHOW CREATE TABLE` to that user.
            code = self.refusal(&format!("SHOW CREATE TABLE {table}")).await?;
        }
        Ok(!DENIED.contains(&code))
    }

    /// The columns of the primary key, if the table has one. MariaDB lists none if it hides one of them from the user.
    pub async fn visible_primary_key(&mut self, name: &TableName) -> Result<Option<Vec<String>>, CaptureError> {
        if self.refusal(&format!("SELECT 1 FROM {} FORCE INDEX (PRIMARY) LIMIT 0", quote_table(name))).await? != 0 {
            return Ok(None);
        }

        let condition = name_condition(name);
        let query = format!(
            "SELECT COLUMN_NAME FROM information_schema.STATISTICS WHERE {condition} AND INDEX_NAME = 'PRIMARY'"
        );
        Ok(Some(self.rows(&query).await?.into_iter().map(|[column]| column).collect()))
    }

    /// The code of the error with which the server answers, or 0.
    async fn refusal(&mut self, query: &str) -> Result<u16, CaptureError> {
        let is_expected = |code| {
            [UNKNOWN_COLUMN, UNKNOWN_INDEX].contains(&code)
                || UNKNOWN_DATABASE_OR_TABLE.contains(&code)
                || DENIED.contains(&code)
        };
        let inner = &mut self.inner;
        let request = async move {
            match inner.query_drop(query).await {
                Err(Error::Server(error)) if is_expected(error.code) => Ok(error.code),
                result => result.map(|()| 0),
            }
        };
        answer(request, &self.account).await
    }
}

/// Selects the rows of one table in `information_schema`.
pub(crate) fn name_condition(name: &TableName) -> String {
    let [schema, table] = [&name.schema, &name.table].map(|part| hex(part.as_bytes()));
    format!("TABLE_SCHEMA = _utf8mb4 X'{schema}' AND TABLE_NAME = _utf8mb4 X'{table}'")
}
