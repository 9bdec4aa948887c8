//! Connects the PostgreSQL source to the service that runs sources, by implementing the trait that all kinds share.
//!
//! A run opens the writer for the log, and feeds it from a [`Capture`], which reads the database. The other methods
//! check a definition, describe the tables, update the status of a source that is not running, and clean up after
//! `DROP SOURCE`.
//!
//! *Upstream* means the database that the source reads. The *progress* is the stored state from which a source
//! continues. `examine` checks that the source can work, and creates nothing. `observe` renews the status without
//! reading changes. `classified` marks an error whose text can quote a row, so that it stays out of the server's log.

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream};
use daybook_connector_statements::source::{DatabaseSource, TableName, UpstreamCounter, UpstreamTable};
use daybook_database::{ComparisonInputs, StepWriter, own_sinks};

use crate::source::connection::{Connection, Purpose};
use crate::source::dialect::lsn_text;
use crate::source::error::ServerError;
use crate::source::progress::PostgresProgress;
use crate::source::setup_and_cleanup::{Selected, tables_at};
use crate::source::{Capture, catalog, drop_upstream, examine, failover_check, sequences, slot};

/// `CREATE SOURCE … FROM POSTGRES`
#[derive(Debug, Default)]
pub(crate) struct PostgresUpstream {
    /// How often a running source has found that the database was restored. Column numbers are comparable only within
    /// one such count. The stored progress lacks the last restore until the source has written something.
    restores: u32,
}

#[async_trait]
impl Upstream for PostgresUpstream {
    async fn examine(&self, context: &SourceContext, is_new: bool) -> Result<Vec<String>, CaptureError> {
        Ok(examine(&with_sinks(context.database()?, context), is_new)?.warnings)
    }

    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let writer = StepWriter::open(context).await?;
        let source = with_sinks(DatabaseSource::of(&context.source)?, context);
        if writer.progress().is_empty() {
            // The database can have changed since `CREATE SOURCE` checked it.
            examine(&source, true)?;
        }

        let capture = Capture::open(&source, &writer.progress(), context.status.clone(), Some(context.clone()));
        let capture = capture.map(|capture| capture.answering(context.catch_ups.clone()));
        let capture = capture.map(|capture| capture.comparing(ComparisonInputs::new(context)));
        let upstream = Self { restores: capture.as_ref().map_or(0, Capture::restores) };
        let ended = async { writer.follow(&upstream, capture?).await }.await;
        ended.map_err(|error| failover_check::after_error(&source, error).classified())
    }

    async fn tables(&self, context: &SourceContext, progress: &Bytes) -> Result<Vec<UpstreamTable>, CaptureError> {
        let mut progress = PostgresProgress::read(progress)?;
        progress.history.restores = progress.history.restores.max(self.restores);
        tables_at(&with_sinks(DatabaseSource::of(&context.source)?, context), progress)
    }

    async fn counters(
        &self,
        source: &DatabaseSource,
        tables: &[TableName],
    ) -> Result<Vec<UpstreamCounter>, CaptureError> {
        sequences::read(source, tables)
    }

    async fn observe(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let source = context.database()?;
        let mut progress = PostgresProgress::read(&context.shard().source_progress(&source.name).body)?;
        if !progress.has_slot {
            return Ok(());
        }
        context.status.send_modify(|status| {
            status.lsn = progress.lsn;
            status.position = Some(lsn_text(progress.lsn));
        });

        let connection = &mut Connection::open(&source, Purpose::Queries)?;
        let (slot, server_lsn) = slot::look(connection, &source.slot)?;
        let slot = slot.unwrap_or_default();
        let tables = progress.statuses(&source, &catalog::tables(connection)?);
        context.status.send_modify(|status| {
            status.server_lsn = server_lsn;
            status.wal_retained_bytes = Some(slot.retained_bytes);
            status.spare_bytes = slot.spare_bytes;
            status.tables = tables;
            status.warnings = slot.warnings(&source);
        });

        // In the other states, the status still has those of the last check.
        if source.paused {
            let selected = Selected::read(connection, &with_sinks(source, context), &mut progress)?;
            context.status.send_modify(|status| status.omissions = selected.omissions);
        }
        Ok(())
    }

    async fn remove(&self, context: &SourceContext) -> Result<Vec<String>, CaptureError> {
        let source = DatabaseSource::of(&context.source)?;
        let remedy =
            format!("The database retains WAL until you run SELECT pg_drop_replication_slot('{}') there", source.slot);
        drop_upstream(&source).map_err(|error| error.remedy(remedy))
    }
}

/// Tells the source about the sinks of this cluster, so that it does not capture the tables that they have created.
fn with_sinks(mut source: DatabaseSource, context: &SourceContext) -> DatabaseSource {
    source.own_sinks = own_sinks(context);
    source
}
