//! A table in PostgreSQL (docs/sinks/postgres.md).
//!
//! The rows and the position are committed in one transaction. It begins by locking the table's row in `daybook_sinks`,
//! and continues only if that row has this writer's epoch and last position.

mod connection;
mod rows;
mod statements;
mod table;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_sink_target::{
    Contents, Epoch, RefusedRow, SinkBatch, SinkMode, SinkPosition, StoredRow, Target, TargetError, TargetKind,
    TargetSpec, WriteVersion,
};
use tokio_postgres::Row;

use self::connection::{Connection, field};
use self::rows::TextRows;
use self::statements::Statements;
use self::table::{SHAPE, Table};
use crate::row_text::RowText;

pub(crate) const KIND: TargetKind = TargetKind {
    names: &["postgres", "postgresql"],
    options: &["table", "overwrite"],
    address_options: &["connection", "auth", "region"],
    secret_options: &["password", "access_key_id", "secret_access_key", "session_token"],
    targets,
    connect: |spec| Box::pin(connect(spec)),
};

fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    Ok(vec![crate::target_names::postgres_table(spec.options.get("table").unwrap_or_default())?])
}

/// The settings are local to the transaction, so that a connection pooler does not lose them. A deferred constraint would
/// fail at the commit, where its row is not known.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE;
    SET LOCAL timezone = 'UTC'; SET LOCAL datestyle = 'ISO, YMD'; SET LOCAL intervalstyle = 'postgres';
    SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = 'hex'; SET LOCAL jit = off;
    SET LOCAL lock_timeout = '20s'; SET LOCAL idle_in_transaction_session_timeout = '10min'";

const SCAN_ROWS_MAX: usize = 8192;

struct PostgresTarget {
    spec: TargetSpec,
    connection: Connection,
    table: Table,
    statements: Statements,
    transaction: Transaction,
    epoch: Epoch,
    /// The text that the last commit stored, or empty.
    position: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    None,
    Reading,
    Writing,
}

async fn connect(spec: TargetSpec) -> Result<Box<dyn Target>, TargetError> {
    let connection = Connection::open(&spec.options, spec.may_use_aws_role).await?;

    // A failed check leaves nothing behind. The timeout is short, because readers queue behind a waiting ALTER TABLE.
    connection.run("BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '3s'").await?;
    let table = Table::prepare(&connection, &spec).await?;
    let (statements, key) = (Statements::new(&table, &spec), table.key(&spec));
    TextRows::new(table.columns.len()).explain(&connection, &statements.insert, &key).await?;
    if spec.mode == SinkMode::Upsert {
        TextRows::new(spec.key.len()).explain(&connection, &statements.delete, &key).await?;
    }
    connection.run("COMMIT").await?;

    let (transaction, epoch, position) = (Transaction::None, Epoch::default(), String::new());
    Ok(Box::new(PostgresTarget { spec, connection, table, statements, transaction, epoch, position }))
}

#[async_trait]
impl Target for PostgresTarget {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.begin_reading().await?;
        let (Table { name, positions, .. }, number) = (&self.table, epoch.0);

        // A frozen writer would keep its lock. `xmax` is the transaction that has it.
        let terminate = format!(
            "SELECT pg_terminate_backend(a.pid) FROM {positions} p JOIN pg_stat_activity a ON a.backend_xid = p.xmax
             WHERE p.table_name = $1 AND p.epoch <= {number} AND a.usename = session_user"
        );
        self.connection.query(&terminate, &[name]).await?;

        let claim = format!(
            "INSERT INTO {positions} AS p (table_name, sink, epoch, position) VALUES ($1, $2, {number}, '')
             ON CONFLICT (table_name) DO UPDATE SET sink = $2, epoch = greatest(p.epoch, {number})
             RETURNING epoch::oid, position"
        );
        let stored = self.connection.one(&claim, &[name, &self.spec.owner()]).await?;
        (self.epoch, self.position) = (Epoch(field(&stored, 0)?), field(&stored, 1)?);
        if self.epoch > epoch {
            return Err(TargetError::Fenced(self.epoch));
        }

        // The table may have been truncated. If the view is empty too, a load costs nothing.
        let is_lost = self.spec.mode == SinkMode::Upsert && !self.table.has_rows(&self.connection).await?;
        self.end_reading().await?;
        (!is_lost && !self.position.is_empty()).then(|| SinkPosition::decode(&self.position)).transpose()
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        self.begin_writing().await?;
        let mut text = RowText::of(batch)?;
        let (deleted, written): (Vec<_>, Vec<_>) = (0..batch.rows.num_rows()).partition(|row| batch.deletes[*row]);

        // A key that the table cannot represent is not in the table, so its delete is complete.
        let mut keys = TextRows::of(&mut text, &deleted, &self.spec.key);
        keys.refuse_changed(&self.connection, self.statements.changed_keys.as_deref()).await?;
        keys.refused.clear();

        // Deletes come first, because they can free a value of a unique column.
        self.delete(&mut keys).await?;
        let mut rows = self.storable(&mut text, &written).await?;
        rows.execute(&self.connection, &self.statements.insert).await?;

        rows.refused.append(&mut keys.refused);
        rows.refused.sort_by_key(|refused| refused.row);
        Ok(rows.refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.begin_writing().await?;
        self.position = position.encode();

        let store = format!("UPDATE {} SET position = $2 WHERE table_name = $1", self.table.positions);
        self.connection.query(&store, &[&self.table.name, &self.position]).await?;
        self.transaction = Transaction::None;
        self.connection.run("COMMIT").await
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.check_position("").await
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        if self.spec.mode == SinkMode::Upsert { Some(self) } else { None }
    }
}

#[async_trait]
impl Contents for PostgresTarget {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        if restart {
            self.begin_reading().await?;
            let declare = format!("CLOSE ALL; DECLARE scan NO SCROLL CURSOR FOR {}", self.statements.scan);
            self.connection.run(&declare).await?;
        }

        let page = self.connection.query(&format!("FETCH {SCAN_ROWS_MAX} FROM scan"), &[]).await?;
        if page.is_empty() {
            self.end_reading().await?;
            return Ok(None);
        }
        page.iter().map(stored_row).collect::<Result<_, _>>().map(Some)
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        self.begin_reading().await?;
        let all = Vec::from_iter(0..batch.rows.num_rows());
        let mut rows = self.storable(&mut RowText::of(batch)?, &all).await?;

        let mut expected = vec![None; all.len()];
        for (row, found) in rows.execute(&self.connection, &self.statements.expected).await? {
            expected[row] = Some(stored_row(&found)?);
        }
        self.end_reading().await?;
        Ok(expected)
    }

    /// PostgreSQL finds the rows, because it takes some different texts for the same key, such as 1.0 and 1.00.
    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let all = Vec::from_iter(0..batch.rows.num_rows());
        if self.spec.key.is_empty() {
            return Ok(vec![Some(Bytes::from_static(b"[]")); all.len()]);
        }

        self.begin_reading().await?;
        let mut keys = TextRows::of(&mut RowText::of(batch)?, &all, &self.spec.key);
        keys.refuse_changed(&self.connection, self.statements.changed_keys.as_deref()).await?;

        let with_null = keys.take_with_null(&Vec::from_iter(0..self.spec.key.len()));
        let mut found = keys.execute(&self.connection, &self.statements.ids).await?;
        keys.rows = with_null;
        found.extend(keys.execute(&self.connection, &self.statements.ids_with_null).await?);
        self.end_reading().await?;

        let mut ids = vec![None; all.len()];
        for (row, stored) in found {
            ids[row] = Some(field::<String>(&stored, "id")?.into());
        }
        Ok(ids)
    }

    async fn remove(&mut self, ids: &[Bytes], _version: WriteVersion) -> Result<(), TargetError> {
        self.begin_writing().await?;
        let mut keys = TextRows::of_ids(ids, self.spec.key.len())?;
        self.delete(&mut keys).await?;

        keys.refused.first().map_or(Ok(()), |RefusedRow { row, reason }| {
            let key = ids.get(*row).map(|id| String::from_utf8_lossy(id)).unwrap_or_default();
            Err(TargetError::Invalid(format!("the row {key:.200} is not in the view, but cannot be deleted: {reason}")))
        })
    }
}

impl PostgresTarget {
    async fn begin_reading(&mut self) -> Result<(), TargetError> {
        if self.transaction == Transaction::None {
            self.connection.run(BEGIN).await?;
            self.transaction = Transaction::Reading;
        }
        Ok(())
    }

    async fn end_reading(&mut self) -> Result<(), TargetError> {
        if self.transaction == Transaction::Reading {
            self.connection.run("COMMIT").await?;
            self.transaction = Transaction::None;
        }
        Ok(())
    }

    async fn begin_writing(&mut self) -> Result<(), TargetError> {
        if self.transaction == Transaction::Writing {
            return Ok(());
        }
        self.begin_reading().await?;
        self.transaction = Transaction::Writing;

        // After this lock, the types cannot change until the commit.
        self.connection.run(&format!("LOCK TABLE ONLY {} IN ROW EXCLUSIVE MODE", self.table.qualified)).await?;
        self.check_position("FOR UPDATE").await
    }

    /// Fails unless the table is as it was at the start, and has this writer's epoch and position.
    async fn check_position(&self, locking: &str) -> Result<(), TargetError> {
        let Table { name, positions, qualified, shape, .. } = &self.table;
        let read = format!(
            "SELECT epoch::oid, (position, {SHAPE}) = ($3, $4) FROM {positions} WHERE table_name = $2 {locking}"
        );
        if let Some(stored) = self.connection.query(&read, &[qualified, name, &self.position, shape]).await?.first() {
            let epoch = Epoch(field(stored, 0)?);
            if epoch > self.epoch {
                return Err(TargetError::Fenced(epoch));
            }
            if epoch == self.epoch && field(stored, 1)? {
                return Ok(());
            }
        }
        Err(TargetError::Unavailable(format!("{qualified} or its position in {positions} has changed")))
    }

    /// Converts `rows`, and refuses those that the table would not store as they are.
    async fn storable(&self, text: &mut RowText, rows: &[usize]) -> Result<TextRows, TargetError> {
        let mut rows = TextRows::of(text, rows, &Vec::from_iter(0..self.table.columns.len()));
        if self.spec.mode == SinkMode::Upsert && !self.table.allows_null_keys {
            let reason = "the key contains NULL; use coalesce in the view, or UNIQUE NULLS NOT DISTINCT in the table";
            let with_null = rows.take_with_null(&self.spec.key);
            rows.refused.extend(with_null.iter().map(|cells| RefusedRow { row: cells.row, reason: reason.into() }));
        }

        rows.refuse_changed(&self.connection, self.statements.changed_rows.as_deref()).await?;
        Ok(rows)
    }

    async fn delete(&self, keys: &mut TextRows) -> Result<(), TargetError> {
        let with_null = keys.take_with_null(&Vec::from_iter(0..self.spec.key.len()));
        keys.execute(&self.connection, &self.statements.delete).await?;

        keys.rows = with_null;
        keys.execute(&self.connection, &self.statements.delete_with_null).await.map(drop)
    }
}

fn stored_row(row: &Row) -> Result<StoredRow, TargetError> {
    Ok(StoredRow { id: field::<String>(row, "id")?.into(), value: Some(field::<Vec<u8>>(row, "digest")?.into()) })
}
