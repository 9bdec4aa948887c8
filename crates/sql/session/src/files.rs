//! Files outside the log: `read_parquet`, `read_csv`, `read_json` and `COPY … TO` (decision 191).
//!
//! Invariants: every file is reached through a [`allowed_paths::FileLocation`], which exists only after the rights are checked. The contents
//! of a file are untrusted, so each reader limits its memory before it decodes.
//!
//! Stores and readers block, and check for an interruption between their steps.

mod allowed_paths;
mod bucket;
mod columns;
mod copy_to;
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

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use daybook_query::FileCall;
use daybook_value::Zone;
use parking_lot::Mutex;

pub(crate) use self::copy_to::FileExport;
pub use self::copy_to::ParquetEncoder;
use self::table::FileTable;
use crate::SqlError;
use crate::privileges::Privileges;

/// The files that the running statement has found. It can be planned several times, and must get the same columns each time.
#[derive(Debug, Default)]
pub(crate) struct StatementFiles(Mutex<Vec<(FileCall, Arc<dyn TableProvider>)>>);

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
