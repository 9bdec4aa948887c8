//! Files outside the log: `read_parquet`, `read_csv`, `read_json` and `COPY … TO` (decision 191).
//!
//! Invariants: every file is reached through a [`place::Place`], which exists only after the rights are checked. The contents
//! of a file are untrusted, so each reader limits its memory before it decodes.
//!
//! Stores and readers block, and check for an interruption between their steps.

mod bucket;
mod columns;
mod directory;
mod export;
mod json;
mod options;
mod parquet;
mod pattern;
mod place;
mod scan;
mod store;
mod table;
mod text;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use daybook_bucket::ObjectClient;
use daybook_query::FileCall;
use daybook_sink::ConnectorPolicy;
use daybook_text::sqlstate;
use daybook_value::Zone;
use parking_lot::Mutex;

pub(crate) use self::export::FileExport;
pub use self::export::ParquetEncoder;
use self::table::FileTable;
use crate::SqlError;
use crate::privileges::Privileges;

/// The limit of a table.
const COLUMNS_MAX: usize = 1600;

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

/// The files that the running statement has found. It can be planned several times, and must get the same columns each time.
#[derive(Debug, Default)]
pub(crate) struct StatementFiles(Mutex<Vec<(FileCall, Arc<dyn TableProvider>)>>);

/// An error of a store, of a decoder or of a value, which does not name the file yet.
type Failure = Box<dyn Error + Send + Sync>;

impl StatementFiles {
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub fn table(
        &self,
        call: &FileCall,
        privileges: &Privileges,
        time_zone: &str,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        if let Some((_, table)) = self.0.lock().iter().find(|(earlier, _)| earlier == call) {
            return Ok(Arc::clone(table));
        }

        let table: Arc<dyn TableProvider> = Arc::new(FileTable::find(call, privileges, Zone::named(time_zone))?);
        self.0.lock().push((call.clone(), Arc::clone(&table)));
        Ok(table)
    }
}

/// Runs `work`, and adds the action and the path to its error. The decoders panic on some damaged files.
fn with_path<T>(action: &str, path: &str, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, SqlError> {
    let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err("its contents are not valid".into()));
    result.map_err(|failure| {
        let of_store = failure.downcast_ref::<io::Error>();
        let inner = of_store.and_then(io::Error::get_ref).and_then(|inner| inner.downcast_ref::<SqlError>());
        let error = match inner.or_else(|| failure.downcast_ref::<SqlError>()) {
            Some(error) => error.clone(),
            None if of_store.is_some() => SqlError::new(sqlstate::IO_ERROR, failure.to_string()),
            None => SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, failure.to_string().replace('\0', ""))
                .with_hint("check the format and the options, or write the file again"),
        };
        SqlError { message: format!("could not {action} \"{path}\": {}", error.message), ..error }
    })
}

/// Fails if the statement was interrupted.
fn running() -> io::Result<()> {
    crate::running_statement::check_interruption().map_err(io::Error::other)
}
