//! Runs the first part of `VERIFY SOURCE` on the leader, which compares the topics of a source with the tables in its
//! database.
//!
//! The statement can be on another member, so it repeats its request until the result exists. A verification that is no
//! longer requested ends, and with it the load on the database.
//!
//! A *run* is one start of the source, and `run.comparisons` makes it read tables again and compare them with their
//! topics. The *lease* of a verification is the time for which each request keeps it alive.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use daybook_connector_statements::source::{
    DatabaseSource, Polled, SourceState, SourceTable, SqlError, Verified, VerifiedTable, VerifyRequest,
};
use daybook_text::sqlstate;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::source::wait_for_source::REQUEST_TIME_MAX;
use crate::source::{CaptureError, SourceContext};

/// How long a verification continues after its last request.
const LEASE: Duration = Duration::from_secs(10);

/// By the id in the request. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verifications(Arc<Mutex<HashMap<u64, Verification>>>);

#[derive(Clone, Debug)]
struct Verification {
    run: Weak<SourceContext>,
    requested: Arc<Notify>,
    /// Closed when the lease has ended.
    result: watch::Receiver<Option<Result<Verified, SqlError>>>,
}

impl Verifications {
    /// Starts the verification, unless this run of the source has it already, and waits briefly for its result.
    pub async fn poll(
        &self,
        run: &Arc<SourceContext>,
        request: &VerifyRequest,
        runtime: &Handle,
    ) -> Result<Polled<Verified>, SqlError> {
        let state = || run.status.borrow().state.clone();
        let mut verification = {
            let mut all = self.0.lock();
            all.retain(|_, verification| verification.result.has_changed().is_ok());
            match all.get(&request.id).filter(|known| known.run.ptr_eq(&Arc::downgrade(run))).cloned() {
                Some(known) => known,
                None if matches!(state(), SourceState::Copying | SourceState::Streaming) => {
                    let started = Verification::start(Arc::clone(run), request.clone(), runtime);
                    all.insert(request.id, started.clone());
                    started
                }
                None => return Ok(Polled::NotYet(state())),
            }
        };

        verification.requested.notify_one();
        let _ = timeout(REQUEST_TIME_MAX, verification.result.wait_for(Option::is_some)).await;
        let result = verification.result.borrow().clone();
        result.map_or_else(|| Ok(Polled::NotYet(state())), |result| result.map(Polled::Reached))
    }
}

impl Verification {
    fn start(run: Arc<SourceContext>, request: VerifyRequest, runtime: &Handle) -> Self {
        let (sender, result) = watch::channel(None);
        let verification = Self { run: Arc::downgrade(&run), requested: Arc::default(), result };

        let requested = Arc::clone(&verification.requested);
        runtime.spawn(async move {
            let mut lease = std::pin::pin!(async { while timeout(LEASE, requested.notified()).await.is_ok() {} });
            tokio::select! {
                () = &mut lease => return,
                verified = verify(&run, &request) => sender.send_replace(Some(verified)),
            };
            drop(run);
            lease.await;
        });
        verification
    }
}

async fn verify(run: &SourceContext, request: &VerifyRequest) -> Result<Verified, SqlError> {
    let (stopped, running): (Vec<_>, Vec<_>) =
        selected(run, request)?.into_iter().partition(|table| table.stop.is_some());
    let names = running.iter().map(|table| table.name.clone()).collect();
    let results = run.comparisons.compare(names, request.repairs).await;

    let stopped = stopped.into_iter().filter_map(|mut table| {
        let stop = table.stop.take()?;
        Some((table, Err(CaptureError::new(format!("the table is stopped: {}", stop.reason)).remedy(stop.remedy))))
    });
    let explained = |error| match run.explain(error) {
        CaptureError { what, remedy: Some(remedy), .. } => format!("{what}. {remedy}"),
        CaptureError { what, .. } => what,
    };

    let tables = running.into_iter().zip(results).chain(stopped).map(|(table, result)| VerifiedTable {
        name: table.name,
        topic: table.topic,
        difference: result.map_err(explained),
    });
    let mut tables = Vec::from_iter(tables);
    tables.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Verified { lsn: run.shard().applied(), tables })
}

/// The rows of an outbox become events, and are usually deleted in the database, so it is not compared.
fn selected(run: &SourceContext, request: &VerifyRequest) -> Result<Vec<SourceTable>, SqlError> {
    let outbox = DatabaseSource::of(&run.source)?.outbox.as_ref().map(|outbox| outbox.table.clone());
    let mut tables = run.status.borrow().tables.clone();
    tables.retain(|table| outbox.as_ref() != Some(&table.name));

    if let Some(name) = request.tables.iter().find(|name| tables.iter().all(|table| table.name != **name)) {
        let message = format!("the source {} does not capture the rows of {name}", request.source);
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message)
            .with_hint("use the schema and the name that daybook.source_tables shows"));
    }
    tables.retain(|table| request.tables.is_empty() || request.tables.contains(&table.name));
    Ok(tables)
}
