//! The call of the Kafka client that lists the transactions that have not ended, on all brokers.
//!
//! An open transaction keeps consumers with `read_committed` from advancing, so an operator may need to find it.

use daybook_types::{ProducerId, TimestampMs};

use crate::cluster::Cluster;
use crate::connection::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use crate::error::{ClientError, KafkaCode};
use crate::topics::text;

const ONGOING: &str = "Ongoing";

#[derive(Clone, Debug)]
pub struct OpenTransaction {
    pub id: String,
    pub producer: ProducerId,
    pub started: TimestampMs,
    pub timeout_ms: i32,
    pub topics: Vec<String>,
}

impl Cluster {
    /// The open transactions of all brokers, oldest first.
    pub async fn open_transactions(&mut self) -> Result<Vec<OpenTransaction>, ClientError> {
        self.refresh(Some(&[]), false).await?;
        let nodes: Vec<_> = self.view().brokers.iter().map(|broker| broker.node).collect();

        let mut open = Vec::new();
        for node in nodes {
            let request = ListTransactionsRequest::default().with_state_filters(vec![text(ONGOING)]);
            let listed = self.call_node(node, &request).await?;
            KafkaCode::check(listed.error_code)
                .map_err(|code| ClientError::Request { api: "ListTransactions", code })?;

            let ids = listed.transaction_states.into_iter().map(|row| row.transactional_id).collect();
            let described =
                self.call_node(node, &DescribeTransactionsRequest::default().with_transactional_ids(ids)).await?;

            // Some have ended between the two requests.
            let rows = described.transaction_states.into_iter().filter(|row| row.transaction_state.as_str() == ONGOING);
            open.extend(rows.map(|row| OpenTransaction {
                id: row.transactional_id.to_string(),
                producer: ProducerId(row.producer_id.0),
                started: TimestampMs(row.transaction_start_time_ms),
                timeout_ms: row.transaction_timeout_ms,
                topics: row.topics.iter().map(|topic| topic.topic.to_string()).collect(),
            }));
        }

        open.sort_by_key(|transaction| transaction.started);
        Ok(open)
    }
}
