//! Checks the batches of Kafka producers against the constraints of a table, such as `NOT NULL` and `CHECK`, before
//! they are written.
//!
//! That needs the SQL engine, which does not run in the process that takes writes. So the node sends each such batch to
//! the SQL process, and gets back the first record that violates a constraint.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_kafka_api::{ConstraintChecker, InvalidRecord};
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::SqlProcess;
use super::child_requests::ToChild;

/// Each check occupies a thread of the SQL process.
const CHECKS_MAX: usize = 32;
/// Less than the default request timeout of producers.
const TIMEOUT: Duration = Duration::from_secs(15);

struct Checker {
    process: SqlProcess,
    /// A connection can be served by the thread of its shard, which must not wait for other sockets.
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl SqlProcess {
    pub fn constraint_checker(&self) -> Box<dyn ConstraintChecker> {
        Box::new(Checker {
            process: self.clone(),
            runtime: Handle::current(),
            permits: Arc::new(Semaphore::new(CHECKS_MAX)),
        })
    }
}

impl ConstraintChecker for Checker {
    fn check(&self, topic: String, batch: Bytes) -> BoxFuture<'static, Result<Option<InvalidRecord>, String>> {
        let process = self.process.clone();
        let permits = Arc::clone(&self.permits);
        let check = async move {
            let _permit = permits.acquire().await;
            let invalid = process.call(ToChild::check_batch(topic, batch)).await?.map_err(|error| error.to_string())?;
            Ok::<_, String>(invalid.map(|(index, error)| InvalidRecord { index, reason: error.message }))
        };

        let task = self.runtime.spawn(async { tokio::time::timeout(TIMEOUT, check).await });
        Box::pin(async {
            let answer = task.await.ok().and_then(Result::ok);
            answer.unwrap_or_else(|| Err("the SQL process did not answer in time; try again".to_owned()))
        })
    }
}
