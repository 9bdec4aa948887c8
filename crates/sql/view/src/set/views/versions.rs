//! The background task that keeps the indexes of versions current, and removes those of dropped tables.

use std::sync::Arc;

use daybook_handle::{DefinitionKind, is_new_error};
use daybook_sql_catalog::SqlCatalog;
use tokio::task::spawn_blocking;

use crate::resources::version_indexes::{INTERVAL, TableHistory};
use crate::set::views::Views;

/// Returns when the views are dropped.
pub(super) async fn maintain_histories(views: impl Fn() -> Option<Views>) {
    let mut seen: Option<Arc<SqlCatalog>> = None;
    let mut histories = Vec::new();
    loop {
        let Some(views) = views() else { return };
        let definitions = views.definitions();
        if views.inner.version_indexes.is_in_use() || !seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &definitions))
        {
            seen = Some(definitions);
            histories = spawn_blocking(move || views.local_histories()).await.unwrap_or_default();
        } else {
            drop(views);
        }

        let mut has_more = false;
        for history in &histories {
            has_more |= history.maintain().await;
        }
        if !has_more {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl Views {
    /// Removes the indexes of versions that no table has now. Blocks.
    pub(crate) fn sweep_histories(&self) -> std::io::Result<()> {
        self.inner.version_indexes.sweep(&self.definitions())
    }

    /// The histories of the tables that this member stores.
    fn local_histories(&self) -> Vec<TableHistory> {
        if let Some(error) = self.sweep_histories().err().filter(|error| is_new_error(&error.to_string())) {
            tracing::warn!(%error, "cannot remove an index of versions");
        }
        let definitions = self.definitions();
        let tables = definitions.of_kind(DefinitionKind::Table).filter(|table| table.keeps_history());
        tables.filter(|_| self.options().runs_views).filter_map(|table| self.table(table)?.history).collect()
    }
}
