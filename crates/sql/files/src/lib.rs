//! Reads and writes files outside the log: `read_parquet`, `read_csv`, `read_json` and `COPY … TO`.
//! `docs/design/queries.md` explains the design.
//!
//! `allowed_paths` checks the rights, and opens a `store`: a local `directory` or a `bucket`. `table` and `columns`
//! turn the files of a call into a relation, and `scan` reads it with `parquet`, `csv` or `json`. `copy_to` writes a
//! file.
//!
//! Invariants: every file is reached through a `FileLocation`, which exists only after the rights are checked. The contents
//! of a file are untrusted, so each reader limits its memory before it decodes.
//!
//! Stores and readers block, and check for an interruption between their steps.

mod allowed_paths;
mod bucket;
mod columns;
mod copy_to;
mod csv;
mod directory;
mod failure;
mod json;
mod options;
mod parquet;
mod scan;
mod store;
mod table;
mod text;
mod wildcards;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use daybook_auth::Identity;
use daybook_bucket::ObjectClient;
use daybook_connector_statements::sink::ConnectorPolicy;
use daybook_query::{FileCall, SqlError};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_value::Zone;
use parking_lot::Mutex;

pub use self::copy_to::FileExport;
pub use self::copy_to::ParquetEncoder;
use self::table::FileTable;

/// The user of a statement, with the settings of the server that decide which files it may use.
pub trait FileUser {
    fn identity(&self) -> &Identity;
    fn file_options(&self) -> &FileOptions;
    /// The memory that one statement may use.
    fn memory_bytes_max(&self) -> u64;
    /// The committed definitions.
    fn definitions(&self) -> Arc<SqlCatalog>;
    /// Fails unless the connection exists and the user may use it.
    fn connection(&self, name: &str) -> Result<Arc<CatalogItem>, SqlError>;
    /// Whether an error may name `definition`.
    fn sees(&self, definition: &CatalogItem) -> bool;
}

/// The files that the running statement has found. It can be planned several times, and must get the same columns each time.
#[derive(Debug, Default)]
pub struct StatementFiles(Mutex<Vec<(FileCall, Arc<dyn TableProvider>)>>);

impl StatementFiles {
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub fn table(
        &self,
        call: &FileCall,
        user: &dyn FileUser,
        time_zone: &str,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        if let Some((_, table)) = self.0.lock().iter().find(|(earlier, _)| earlier == call) {
            return Ok(Arc::clone(table));
        }

        let table: Arc<dyn TableProvider> = Arc::new(FileTable::find(call, user, Zone::named(time_zone))?);
        self.0.lock().push((call.clone(), Arc::clone(&table)));
        Ok(table)
    }
}

/// Makes a client from the URL of a bucket, the options of a connection, and whether the server's role may be used.
pub type ConnectBucket = fn(&str, &BTreeMap<String, String>, bool) -> Result<ObjectClient, String>;

/// Which files statements can use. `Default` allows none.
#[derive(Clone, Debug, Default)]
pub struct FileOptions {
    pub policy: ConnectorPolicy,
    /// The directories with the data and the secrets of the server.
    pub own_directories: Vec<PathBuf>,
    /// `tier.url`
    pub own_bucket: Option<String>,
    pub connect_bucket: Option<ConnectBucket>,
}
