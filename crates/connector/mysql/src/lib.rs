//! The source for MySQL and MariaDB. It reads the *binlog*, the server's log of changes, as a replica does, and writes
//! nothing to the server. See `docs/design/sources.md`.
//!
//! The position is a set of global transaction ids (GTIDs), which is stored with the rows. Existing rows are copied in
//! chunks, and each chunk is written at the position in the binlog where it was current.
//!
//! - Options and the server: `kind`, `connection`, `server_settings`, `table_definitions`, `generated_columns`, `grants`,
//!   `auto_increment`
//! - One run: `capture`, `output`, `progress`
//! - Reading the binlog: `binlog`, `binlog_bytes`, `gtid`, `statement`, `xa`
//! - Values and records: `types_and_values`, `charset`, `collation`, `records`
//! - Copying rows: `capture/copy`, `snapshot`, `transaction_visibility`; second copies in `capture/comparisons`
//! - `ALTER TABLE`: `numbered_columns`, `capture/altered_columns`; whether a new type keeps values in `column_changes`
//! - Cascades: `foreign_keys` chooses which are followed, and `capture/cascades` applies them
//! - The checks after a failover or a restore: `failover_check`

mod auto_increment;
mod binlog;
mod binlog_bytes;
mod capture;
mod charset;
mod collation;
mod column_changes;
mod connection;
mod failover_check;
mod foreign_keys;
mod generated_columns;
mod grants;
mod gtid;
mod kind;
mod numbered_columns;
mod output;
mod progress;
mod records;
mod server_settings;
mod snapshot;
mod statement;
mod table_definitions;
mod transaction_visibility;
mod types_and_values;
mod xa;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream};
use daybook_connector_statements::source::{DatabaseSource, Lineage, TableName, UpstreamCounter, UpstreamTable};
use daybook_database::StepWriter;

use crate::binlog::Binlog;
use crate::capture::Capture;
use crate::connection::Connection;
use crate::foreign_keys::Cascades;
pub use crate::kind::KIND;
use crate::progress::MySqlProgress;
use crate::table_definitions::Catalog;

/// The kind of source `MYSQL`.
#[derive(Clone, Copy, Debug)]
struct MySqlUpstream;

#[async_trait]
impl Upstream for MySqlUpstream {
    async fn examine(&self, context: &SourceContext, is_new: bool) -> Result<Vec<String>, CaptureError> {
        let source = context.database()?;
        let mut connection = Connection::open(&source).await?;
        let catalog = Catalog::read(&mut connection, &source).await?;
        let mut warnings = server_settings::check(&mut connection, &catalog).await?;
        catalog.check_selection(&source, is_new)?;

        // Only a request shows whether the user may read the binlog.
        let end = connection.executed().await?;
        Binlog::open(connection, &source, &end).await?;

        warnings.extend(catalog.warnings());
        warnings.extend(catalog.unmasked_name_notices(&source).into_iter().filter(|_| is_new));
        let cascades = Cascades::new(&source, &catalog, |_| true);
        let differences = cascades.warnings().chain(catalog.collation_warnings(&source));
        warnings.extend(differences.map(|(_, warning)| warning));
        Ok(warnings)
    }

    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let writer = StepWriter::open(context).await?;
        let (output, mut steps) = output::channel();

        let capture = Capture::open(context, &writer.progress(), output).await?;
        steps.task.spawn(capture.run());
        writer.follow(self, steps).await
    }

    async fn counters(
        &self,
        source: &DatabaseSource,
        tables: &[TableName],
    ) -> Result<Vec<UpstreamCounter>, CaptureError> {
        auto_increment::read(source, tables).await
    }

    async fn tables(&self, context: &SourceContext, progress: &Bytes) -> Result<Vec<UpstreamTable>, CaptureError> {
        let source = DatabaseSource::of(&context.source)?.with_lineage(Lineage::of_progress(progress));
        let catalog = Catalog::read(&mut Connection::open(&source).await?, &source).await?;
        let mut progress = if progress.is_empty() { MySqlProgress::default() } else { MySqlProgress::read(progress)? };
        let facts = catalog.facts(&source, &progress);
        progress.lineage.observe(&source, &facts, false);
        let source = source.with_lineage(progress.lineage);

        // The catalog can already have another name for a known table.
        let known = progress
            .tables
            .iter()
            .map(|(name, known)| known.columns.table(name).upstream(&source, Some(&known.columns)));
        let new = catalog.tables.values().filter(|table| !progress.tables.contains_key(&table.name));
        let tables = known.chain(new.map(|table| table.upstream(&source, None)));
        Ok(tables.filter(|table| source.takes(&table.name)).collect())
    }
}

#[cfg(test)]
mod tests;
