//! Lets `read_csv`, `COPY … TO 'file'` and the other users of files check the rights of a session.
//!
//! The crate `daybook_files` is below this one, and does not know sessions. It declares the trait `FileUser`, which
//! this file implements: who the user is, which connections it may use, and how much memory it has.

use std::sync::Arc;

use daybook_auth::Identity;
use daybook_files::{FileOptions, FileUser};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};

use crate::authorize::privileges::Privileges;

impl FileUser for Privileges {
    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn file_options(&self) -> &FileOptions {
        &self.shared.options.files
    }

    fn memory_bytes_max(&self) -> u64 {
        self.shared.options.memory_bytes_max as u64
    }

    fn definitions(&self) -> Arc<SqlCatalog> {
        self.shared.definitions()
    }

    fn connection(&self, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        // An open transaction must not keep a privilege that was revoked, so this uses the committed definitions.
        self.usable_connection(&self.shared.definitions(), name)
    }

    fn sees(&self, definition: &CatalogItem) -> bool {
        Privileges::sees(self, definition)
    }
}
