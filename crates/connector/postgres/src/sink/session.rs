//! The transaction in which a PostgreSQL sink commits the rows of all its tables, together with their positions.
//!
//! The table `daybook_sinks` in the target has the position of each table, and the *epoch* of the sink's newest
//! connection.
//!
//! Before the session writes a table, it locks that table and its row in `daybook_sinks`. It commits only if the row
//! has this writer's epoch and last position, and if the table is still defined as it was at the start.
//!
//! A new connection *claims* the tables by storing its epoch. *Delayed* rows wait in a temporary table, because a
//! constraint accepts them only together with later rows, and `flush` writes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use daybook_connector_api::sink::{Epoch, RefusedRows, SinkBatch, SinkPosition, TargetError, TargetSpec};
use futures::future::join;

use super::connection::{Connection, field};
use super::constraints::Enforcement;
use super::delayed::Delayed;
use super::names::list;
use super::positions;
use super::prepare::prepare;
use super::table::PreparedTable;
use super::write::{Encoded, LockedTableWriter};

/// An idle sink checks this many tables at a time, in rotation.
const IDLE_TABLES_MAX: usize = 64;

pub(super) struct Session {
    pub connection: Connection,
    pub enforcement: Enforcement,
    pub tables: Arc<[PreparedTable]>,
    pub delayed: Delayed,
    transaction: Transaction,
    next_idle_table: usize,
}

struct Transaction {
    begin: String,
    is_open: bool,
    /// A transaction without any has only read.
    locked_tables: BTreeSet<usize>,
    epoch: Epoch,
    /// For each table, the text that the last commit stored, or an empty one.
    positions: Vec<String>,
}

impl Session {
    pub async fn open(specs: &[TargetSpec]) -> Result<Self, TargetError> {
        let connection = Connection::open(&specs[0].options, specs[0].may_use_aws_role).await?;
        let enforcement = Enforcement::choose(&connection, specs).await?;
        let tables = prepare(&connection, specs, enforcement).await?.into();

        let transaction = Transaction {
            begin: enforcement.begin(),
            is_open: false,
            locked_tables: BTreeSet::new(),
            epoch: Epoch::default(),
            positions: vec![String::new(); specs.len()],
        };
        Ok(Self { connection, enforcement, tables, delayed: Delayed::default(), transaction, next_idle_table: 0 })
    }

    pub async fn claim(&mut self, epoch: Epoch) -> Result<Vec<Option<SinkPosition>>, TargetError> {
        self.begin_reading().await?;
        self.transaction.positions = positions::claim(&self.connection, &self.tables, epoch).await?;
        self.transaction.epoch = epoch;
        self.end_reading().await?;

        let texts = self.transaction.positions.iter();
        texts.map(|text| (!text.is_empty()).then(|| SinkPosition::decode(text)).transpose()).collect()
    }

    pub async fn write(
        &mut self,
        number: usize,
        batch: SinkBatch,
        encoded: Encoded,
    ) -> Result<RefusedRows, TargetError> {
        let table = &self.tables[number];
        let writer = LockedTableWriter { connection: &self.connection, table, delayed: &mut self.delayed };

        // The rows are sent without waiting for the check. If that fails, they are never committed.
        let lock = self.transaction.lock(&self.connection, vec![table]);
        let (locked, written) = join(lock, writer.write(&batch, encoded)).await;
        locked?;
        Ok(RefusedRows { table: number, batch, rows: written? })
    }

    pub async fn remove(&mut self, number: usize, ids: &[Bytes]) -> Result<(), TargetError> {
        let table = &self.tables[number];
        self.transaction.lock(&self.connection, vec![table]).await?;
        let writer = LockedTableWriter { connection: &self.connection, table, delayed: &mut self.delayed };
        writer.remove(ids).await.map_err(|error| error.of_table(table.spec.table.name.as_ref()))
    }

    pub async fn flush(&mut self) -> Result<Vec<RefusedRows>, TargetError> {
        std::mem::take(&mut self.delayed).write(&self.connection, &self.tables).await
    }

    pub async fn commit(&mut self, new: &[(usize, SinkPosition)]) -> Result<(), TargetError> {
        let tables = Vec::from_iter(new.iter().map(|(number, _)| &self.tables[*number]));
        self.transaction.lock(&self.connection, tables).await?;
        if !self.transaction.is_open {
            return Ok(());
        }

        let mut statements = Vec::new();
        for (number, position) in new {
            let text = position.encode();
            statements.push(positions::set(&self.tables[*number].name, "position", &text));
            self.transaction.positions[*number] = text;
        }
        statements.push("COMMIT".into());

        self.transaction.is_open = false;
        self.transaction.locked_tables.clear();
        self.connection.run(&statements.join(";")).await
    }

    /// Completes the migration of the *provisional* tables, whose old rows have prevented a type or a constraint. It
    /// must follow the commit that has replaced those rows.
    pub async fn complete_migrations(&mut self) -> Result<(), TargetError> {
        // New definitions would hide that a table was truncated meanwhile.
        self.check(&self.tables).await?;

        let specs = Vec::from_iter(self.tables.iter().map(|table| table.spec.clone()));
        self.tables = prepare(&self.connection, &specs, self.enforcement).await?.into();
        Ok(())
    }

    pub async fn check_idle(&mut self) -> Result<(), TargetError> {
        let first = self.next_idle_table;
        let end = self.tables.len().min(first + IDLE_TABLES_MAX);
        self.next_idle_table = end % self.tables.len();
        self.check(&self.tables[first..end]).await
    }

    /// False during a transaction, which would see its own rows. `TRUNCATE` makes the next write fail, so the runtime then
    /// asks a new connection.
    pub async fn is_empty(&mut self, number: usize) -> Result<bool, TargetError> {
        if self.transaction.is_open {
            return Ok(false);
        }

        // A user who only appends may be unable to see the rows.
        let name = &self.tables[number].name;
        let query = "SELECT has_table_privilege($1, 'SELECT') AND NOT row_security_active($1)";
        let sees_rows: bool = field(&self.connection.one(query, &[&name.to_string()]).await?, 0)?;
        Ok(sees_rows && !name.has_rows(&self.connection).await?)
    }

    pub async fn begin_reading(&mut self) -> Result<(), TargetError> {
        if !self.transaction.is_open {
            self.connection.run(&self.transaction.begin).await?;
            self.transaction.is_open = true;
        }
        Ok(())
    }

    pub async fn end_reading(&mut self) -> Result<(), TargetError> {
        if self.transaction.is_open && self.transaction.locked_tables.is_empty() {
            self.connection.run("COMMIT").await?;
            self.transaction.is_open = false;
        }
        Ok(())
    }

    async fn check(&self, tables: &[PreparedTable]) -> Result<(), TargetError> {
        let Transaction { epoch, positions, .. } = &self.transaction;
        // The last argument is the locking clause. This check takes no lock.
        positions::check(&self.connection, &Vec::from_iter(tables), *epoch, positions, "").await
    }
}

impl Transaction {
    /// Begins if necessary. After the lock, the definitions of the tables cannot change until the commit.
    async fn lock(&mut self, connection: &Connection, mut tables: Vec<&PreparedTable>) -> Result<(), TargetError> {
        tables.retain(|table| self.locked_tables.insert(table.number));
        if tables.is_empty() {
            return Ok(());
        }

        let begin = if self.is_open { "" } else { &self.begin };
        let names = list(tables.iter().map(|table| format!("ONLY {}", table.name)));
        let lock = format!("{begin}; LOCK TABLE {names} IN ROW EXCLUSIVE MODE");
        self.is_open = true;

        let check = positions::check(connection, &tables, self.epoch, &self.positions, "FOR UPDATE");
        let (locked, checked) = join(connection.run(&lock), check).await;
        locked.and(checked)
    }
}
