//! SUBSCRIBE: streams the changes to a query's result.
//!
//! A query that reads only one materialized view follows that view. Any other query becomes a temporary view,
//! built from the log and maintained while the subscription lasts. Queries that cannot be maintained are refused.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::DataFusionError;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_dataflow::ZBatch;
use daybook_query::{Names, SqlError, StoredQuery, to_sql_error};
use daybook_shards::PastPosition;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{Snapshot, Subscription, SubscriptionError, SubscriptionEvent, TemporaryView, ViewHandle};

use super::view_selection::Selection;
use crate::captured_inputs::CapturedInputs;
use crate::names::Uses;
use crate::position::{RequestedPosition, WaitLimit, nearest, reach};
use crate::privileges::Privileges;
use crate::relations::{NOT_YET, PASSED, snapshot_error};
use crate::row_security::{AppliedPolicies, MaintainedNames};
use crate::running_statement::check_interruption;
use crate::session::Session;
use crate::statement::{Kind, Subscribe, SubscribeOptions};
use crate::{Answer, Notices, omitted_records, output, view_progress};

/// How often a subscription without changes checks the sources of its tables.
const SOURCE_INTERVAL: Duration = Duration::from_secs(1);

/// The schema of changes: LSN, diff and progress flag, followed by the query's columns.
pub(super) fn schema(rows: &SchemaRef) -> SchemaRef {
    let mut fields = vec![
        Field::new("daybook_lsn", DataType::Int64, false),
        Field::new("daybook_diff", DataType::Int64, true),
        Field::new("daybook_progress", DataType::Boolean, false),
    ];
    fields.extend(rows.fields().iter().map(|field| (**field).clone().with_nullable(true)));
    Arc::new(Schema::new(fields))
}

impl Session {
    pub(super) async fn subscribe(
        &mut self,
        kind: &Arc<Kind>,
        subscribe: &Subscribe,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        self.count_against(&self.backend.subscriptions)?;
        if subscribe.as_of.is_none() {
            self.wait_for_query(kind, &subscribe.query, &[]).await?;
        }

        let (definitions, committed) = (self.definitions(), self.shared.definitions());
        let planned = self.planned(kind, &subscribe.query, &[])?;
        if !planned.parameters.is_empty() {
            return Err(SqlError::unsupported("a SUBSCRIBE cannot have parameters")
                .with_hint("write the values into the query"));
        }
        if let Some(name) = planned.uses.definitions.iter().find(|name| daybook_text::is_temporary(name)) {
            return Err(SqlError::unsupported(format!("a SUBSCRIBE cannot read \"{name}\", which is temporary"))
                .with_hint("subscribe to permanent tables and views"));
        }

        self.privileges.refuse_stopped(&planned.uses.definitions, &planned.definitions)?;
        if subscribe.as_of.is_some() {
            self.privileges.authorize_past_policies(&planned.uses.view_inputs)?;
        }

        let (roles, mut names) = (self.shared.access.state(), Arc::new(self.names()));
        let selected = Selection::of(&subscribe.select, &self.context().with_names(Arc::clone(&names) as _));
        let mut uses = planned.uses.clone();
        let (view, selection, temporary) = match selected {
            Some((view, selection)) => (view, selection.skipping(self.settings.skips_errors()), None),
            None => {
                let select = StoredQuery::new(&subscribe.select);
                let select = select.with_scope(select.scope_in(&self.search_path()));
                // A temporary view does not see the definitions of an open transaction.
                let mut session = self.names();
                session.definitions = self.shared.definitions();
                session.privileges = self.privileges.committed();
                if !self.privileges.identity.is_administrator() {
                    uses = session.clone().uses_of(&select)?;
                }

                let restrict = |view: Arc<dyn Names>| -> Arc<dyn Names> {
                    Arc::new(MaintainedNames { view, session: session.clone() })
                };
                let (zone, skips_errors) = (self.settings.time_zone(), self.settings.skips_errors());
                let temporary = self.shared.views.temporary_in(zone, &select, skips_errors, &restrict)?;
                names = Arc::new(session);
                (ViewHandle::clone(&temporary), Selection::default(), Some(temporary))
            }
        };
        let policies = AppliedPolicies::of(&names, &roles);
        let wanted = self.wanted(subscribe.as_of.as_ref(), parameters).await?;
        let least = if let RequestedPosition::AtLeast(lsn) = wanted { lsn } else { Lsn(0) };
        let from = match wanted {
            RequestedPosition::Exactly(lsn) => Some(lsn),
            RequestedPosition::Time(time) => {
                Some(nearest(&self.shared.shard, PastPosition::Time(time), &self.at.notices)?.lsn)
            }
            RequestedPosition::AtLeast(_) | RequestedPosition::Available => {
                // A temporary view is built first, however long that takes: the client waits for changes anyway.
                if temporary.is_none() {
                    let reached = view.wait(least, self.settings.wait());
                    view_progress::report_until(&view, &self.at.notices, reached)
                        .await
                        .map_err(|error| late(snapshot_error(&error)))?;
                } else {
                    let limit = WaitLimit::new(self.settings.wait(), &self.at.notices);
                    reach(&self.shared.shard, &Uses::default(), least, limit).await?;
                }
                None
            }
        };
        let schema = schema(&planned.schema);
        let changes = Changes {
            schema: Arc::clone(&schema),
            rows: Arc::clone(&planned.schema),
            view,
            selection,
            temporary,
            notices: self.notices(),
            privileges: self.privileges.clone(),
            rejected: 0,
            captured: planned.captured.clone(),
            source_notices: Vec::new(),
            subscription: None,
            options: subscribe.options,
            from,
            least,
            ready: VecDeque::new(),
        };
        let stream = futures::stream::unfold(Some(changes), |changes| async move {
            let mut changes = changes?;
            // A step of the dataflow polls its plans until they finish, so they must not wait for a new task budget.
            match tokio::task::unconstrained(changes.next()).await {
                Ok(batch) => Some((Ok(batch), Some(changes))),
                Err(error) => Some((Err(DataFusionError::External(Box::new(error))), None)),
            }
        });
        let rows = Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), stream));
        let rows = self.privileges.redact_rows(rows, &uses.view_inputs);
        // A temporary view has the definitions of the log, and not those of an open transaction.
        let rows = self.privileges.while_running(rows, uses.definitions.clone(), self.shared.definitions());
        let rows = self.privileges.while_defined(rows, definitions, uses.definitions);
        let rows = self.until_isolated(policies.guard(rows, &self.privileges));
        Ok(Answer::Changes { schema, rows: self.privileges.while_allowed(rows, uses.reads, committed) })
    }
}

fn late(error: SqlError) -> SqlError {
    if error.sqlstate == crate::relations::NOT_YET {
        SqlError { sqlstate: sqlstate::QUERY_CANCELED, ..error }
    } else {
        error
    }
}

struct Changes {
    schema: SchemaRef,
    /// The query's own columns.
    rows: SchemaRef,
    view: ViewHandle,
    selection: Selection,
    /// Keeps the temporary view alive.
    temporary: Option<TemporaryView>,
    notices: Notices,
    privileges: Privileges,
    /// The number of rejected records that was last reported.
    rejected: u64,
    captured: CapturedInputs,
    /// Those that were sent and still apply.
    source_notices: Vec<SqlError>,
    subscription: Option<Subscription>,
    options: SubscribeOptions,
    from: Option<Lsn>,
    /// Without `from`, the snapshot is at this LSN or a later one.
    least: Lsn,
    ready: VecDeque<RecordBatch>,
}

impl Changes {
    async fn next(&mut self) -> Result<RecordBatch, SqlError> {
        loop {
            if let Some(batch) = self.ready.pop_front() {
                return Ok(batch);
            }

            check_interruption()?;
            match &mut self.subscription {
                None => self.begin().await?,
                Some(subscription) => {
                    tokio::select! {
                    biased;
                    event = subscription.next() => self.take(event.map_err(|error| ended(&error))?)?,
                    () = tokio::time::sleep(SOURCE_INTERVAL), if !self.captured.is_empty() => self.report_sources(self.view.latest()),
                    }
                }
            }
            if let Some(summary) = self.view.rejected_summary().filter(|summary| summary.total > self.rejected) {
                self.rejected = summary.total;
                let name = self.temporary.is_none().then(|| self.view.name());
                self.notices.push(omitted_records::of_view(name.as_deref(), &summary, &self.privileges));
            }
        }
    }

    /// Sends each notice about the captured tables when it begins to apply.
    fn report_sources(&mut self, lsn: Lsn) {
        let notices = self.captured.notices(&self.privileges.shared, lsn);
        notices
            .iter()
            .filter(|notice| !self.source_notices.contains(notice))
            .for_each(|notice| self.notices.push(notice.clone()));
        self.source_notices = notices;
    }

    /// Opens the snapshot, if requested, and the changes that follow it.
    async fn begin(&mut self) -> Result<(), SqlError> {
        if let Some(from) = self.from {
            if self.selection.has_state {
                self.start_from(self.view.scan(from).map_err(|error| snapshot_error(&error))?, false)?;
            }
            self.subscription = Some(self.view.subscribe(from));
            return Ok(());
        }
        view_progress::report_until(&self.view, &self.notices, self.built()).await?;
        self.view.wait(self.least, Duration::MAX).await.map_err(|error| snapshot_error(&error))?;
        let (snapshot, subscription) = self.view.snapshot_and_subscribe().map_err(|error| snapshot_error(&error))?;
        let lsn = snapshot.lsn;
        self.report_sources(lsn);
        if self.options.snapshot || self.selection.has_state {
            self.start_from(snapshot, self.options.snapshot)?;
        }
        if self.options.progress {
            self.progress(lsn)?;
        }
        self.subscription = Some(subscription);
        Ok(())
    }

    fn start_from(&mut self, snapshot: Snapshot, is_sent: bool) -> Result<(), SqlError> {
        let (lsn, mut parts) = (snapshot.lsn, Vec::new());
        for rows in snapshot {
            check_interruption()?;
            let rows = rows.map_err(|error| snapshot_error(&error))?;
            parts.push(ZBatch { weights: vec![1; rows.num_rows()], rows });
            if !self.selection.has_state {
                self.send(lsn, std::mem::take(&mut parts))?;
            }
        }
        if is_sent { self.send(lsn, parts) } else { self.selection.apply(parts).map(drop) }
    }

    fn send(&mut self, lsn: Lsn, changes: Vec<ZBatch>) -> Result<(), SqlError> {
        self.selection.apply(changes)?.into_iter().try_for_each(|change| self.push(lsn, &change.rows, change.weights))
    }

    /// Waits until the view can be read at all.
    async fn built(&self) -> Result<(), SqlError> {
        let mut position = self.view.lsn();
        loop {
            match self.view.scan(*position.borrow_and_update()) {
                Ok(_) => return Ok(()),
                Err(error) => {
                    let error = snapshot_error(&error);
                    // A view that has just advanced may still report a position that it has already passed.
                    if !matches!(error.sqlstate, NOT_YET | PASSED) {
                        return Err(error);
                    }
                }
            }
            if position.changed().await.is_err() {
                return Err(SqlError::new(
                    sqlstate::SYSTEM_ERROR,
                    format!("view \"{}\" has stopped", self.view.name()),
                ));
            }
        }
    }

    fn take(&mut self, event: SubscriptionEvent) -> Result<(), SqlError> {
        self.report_sources(match &event {
            SubscriptionEvent::Change(change) => change.lsn,
            SubscriptionEvent::Progress(lsn) => *lsn,
        });

        match event {
            SubscriptionEvent::Change(change) => self.send(change.lsn, vec![ZBatch::clone(&change.batch)]),
            SubscriptionEvent::Progress(lsn) if self.options.progress => self.progress(lsn),
            SubscriptionEvent::Progress(_) => Ok(()),
        }
    }

    fn push(&mut self, lsn: Lsn, rows: &RecordBatch, weights: Vec<i64>) -> Result<(), SqlError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let rows = output::convert(&self.rows, rows).map_err(to_sql_error)?;
        let count = rows.num_rows();
        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![as_bigint(lsn); count])),
            Arc::new(Int64Array::from(weights)),
            Arc::new(BooleanArray::from(vec![false; count])),
        ];
        columns.extend(rows.columns().iter().cloned());
        self.ready.push_back(RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(to_sql_error)?);
        Ok(())
    }

    fn progress(&mut self, lsn: Lsn) -> Result<(), SqlError> {
        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![as_bigint(lsn)])),
            Arc::new(Int64Array::from(vec![None])),
            Arc::new(BooleanArray::from(vec![true])),
        ];
        columns.extend(self.rows.fields().iter().map(|field| new_null_array(field.data_type(), 1)));
        self.ready.push_back(RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(to_sql_error)?);
        Ok(())
    }
}

fn as_bigint(lsn: Lsn) -> i64 {
    i64::try_from(lsn.0).unwrap_or(i64::MAX)
}

fn ended(error: &SubscriptionError) -> SqlError {
    match error {
        SubscriptionError::FellBehind { .. } => SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, error.to_string()),
        SubscriptionError::View(error) => snapshot_error(error),
    }
}
