//! Passes requests for comparisons from a statement to the running source, and the results back.
//!
//! `VERIFY SOURCE` compares the tables that a source has copied into topics with their originals in the database. Only
//! the running source can do that, because it must read both at the same position of the database's log. The statement
//! leaves a request for each table here, and waits. The source takes the requests between two transactions, and answers
//! each with the difference.

use daybook_connector_statements::source::{ComparisonReason, TableDifference, TableName};
use tokio::sync::{mpsc, watch};

use crate::source::CaptureError;

/// The requests that the source has not begun. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ComparisonRequests(watch::Sender<Vec<ComparisonRequest>>);

#[derive(Clone, Debug)]
pub struct ComparisonRequest {
    pub table: TableName,
    pub reason: ComparisonReason,
    pub reply: ComparisonReply,
}

/// Sends the result of a comparison to the request that waits for it. If all its clones are dropped without an answer,
/// the request fails.
#[derive(Clone, Debug)]
pub struct ComparisonReply(mpsc::Sender<Result<TableDifference, CaptureError>>);

impl ComparisonRequests {
    /// Compares the tables while their changes continue. With `repairs`, it returns after the differences are stored.
    ///
    /// It waits while the source is not connected, and fails if the connection ends during the comparison. Cancelling the
    /// call ends a comparison that only reports.
    pub async fn compare(&self, tables: Vec<TableName>, repairs: bool) -> Vec<Result<TableDifference, CaptureError>> {
        let reason = if repairs { ComparisonReason::Request } else { ComparisonReason::Report };
        let mut answers = Vec::new();
        self.0.send_modify(|requests| {
            requests.retain(|request| !request.reply.is_abandoned());
            for table in tables {
                let (sender, answer) = mpsc::channel(1);
                answers.push((table.clone(), answer));
                requests.push(ComparisonRequest { table, reason, reply: ComparisonReply(sender) });
            }
        });

        let mut results = Vec::new();
        for (table, mut answer) in answers {
            let interrupted = || {
                let error = CaptureError::new(format!("the comparison of {table} was interrupted"));
                Err(error.remedy("Check the state of the source and of the table, and repeat the statement."))
            };
            results.push(answer.recv().await.unwrap_or_else(interrupted));
        }
        results
    }

    /// Removes and returns the requests.
    pub fn take(&self) -> Vec<ComparisonRequest> {
        let mut taken = Vec::new();
        self.0.send_if_modified(|requests| {
            taken.extend(requests.drain(..).filter(|request| !request.reply.is_abandoned()));
            false
        });
        taken
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Waits until a request exists.
    pub async fn wait(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|requests| !requests.is_empty()).await;
    }
}

impl ComparisonReply {
    pub fn send(&self, result: Result<TableDifference, CaptureError>) {
        // An error means that the caller no longer waits.
        let _ = self.0.try_send(result);
    }

    pub fn is_abandoned(&self) -> bool {
        self.0.is_closed()
    }
}

impl PartialEq for ComparisonReply {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl Eq for ComparisonReply {}
