//! Tests that SQL transactions can commit although a Kafka producer writes to their topic before each of their
//! proposals.

use std::sync::Arc;
use std::time::Duration;

use daybook_auth::AccessState;
use daybook_catalog::Catalog;
use daybook_command::{Acknowledged, Command, Outcome};
use daybook_handle::{Answer, Definitions, Erasures, ProposalTerms, Proposed, Query, ShardClient, ShardConnection};
use daybook_types::{Lsn, ShardId, TopicId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use crate::harness::{Client, Node};

/// A proposal of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Direct,
    Staging,
    End,
}

/// A step waits until the test answers. The sender is taken meanwhile, so the commits of other sessions pass.
type Gate = Arc<Mutex<Option<mpsc::UnboundedSender<(Step, oneshot::Sender<()>)>>>>;

#[derive(Debug)]
struct Gated {
    shard: ShardClient,
    gate: Gate,
}

/// The table `t` with the rows 1 and 2.
struct Busy {
    node: Node,
    topic: TopicId,
    gate: Gate,
}

macro_rules! forward {
    ($($method:ident -> $answer:ty;)*) => {
        $(fn $method(&self) -> $answer {
            (*self.shard).$method()
        })*
    };
}

impl ShardConnection for Gated {
    forward! {
        id -> ShardId;
        catalog -> Arc<Catalog>;
        access -> Arc<AccessState>;
        watch_access -> watch::Receiver<Arc<AccessState>>;
        definitions -> Arc<Definitions>;
        watch_definitions -> watch::Receiver<Arc<Definitions>>;
        erasures -> Arc<Erasures>;
        watch_erasures -> watch::Receiver<Arc<Erasures>>;
        watch_sink_requests -> watch::Receiver<Arc<daybook_handle::SinkRequests>>;
        member_roles -> Arc<daybook_handle::MemberRoles>;
        applied -> Lsn;
        watch_applied -> watch::Receiver<Lsn>;
        is_outdated -> bool;
        trim_count -> u64;
        read_barrier -> Proposed<Lsn>;
    }

    fn query(&self, query: Query) -> Answer {
        (*self.shard).query(query)
    }

    fn send_proposal(&self, commands: Vec<Command>, terms: ProposalTerms) -> Proposed<Acknowledged<Vec<Outcome>>> {
        let step = match commands.first() {
            Some(Command::CommitWrites(commit)) if commit.end.is_some() => Some(Step::End),
            Some(Command::CommitWrites(_)) => Some(Step::Direct),
            Some(Command::AppendToTransaction(_)) => Some(Step::Staging),
            _ => None,
        };
        let waiting = step.and_then(|step| Some((step, self.gate.lock().take()?)));

        let shard = self.shard.clone();
        let gate = Arc::clone(&self.gate);
        Box::pin(async move {
            if let Some((step, test)) = waiting {
                let (answer, answered) = oneshot::channel();
                test.send((step, answer)).unwrap();
                answered.await.unwrap();
                *gate.lock() = Some(test);
            }
            shard.send_proposal(commands, terms).await
        })
    }
}

impl Busy {
    async fn start() -> Self {
        let gate = Gate::default();
        let connect = |shard| ShardClient::new(Arc::new(Gated { shard, gate: Arc::clone(&gate) }));
        let node = Node::with_connection(Node::options(), connect).await;

        node.client().done("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)").await;
        let topic = node.shard.catalog().topic("t").unwrap().id;
        Self { node, topic, gate }
    }

    async fn produce(&self, id: i32, n: i32) {
        self.node.append(self.topic, &id.to_string(), Some(&format!(r#"{{"id": {id}, "n": {n}}}"#))).await;
    }

    /// Increments row 1. A producer writes row 9 before each step, and `meanwhile` runs before the step `at`.
    async fn increment(&self, at: Step, meanwhile: impl AsyncFn(&mut Client)) -> Result<(), &'static str> {
        let mut client = self.node.client();
        let mut other = self.node.client();
        client.done("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1").await;

        let (sender, mut steps) = mpsc::unbounded_channel();
        *self.gate.lock() = Some(sender);
        let mut commit = std::pin::pin!(client.rows_or_done("COMMIT"));
        let result = loop {
            let (step, answer) = tokio::select! {
                result = &mut commit => break result,
                Some(step) = steps.recv() => step,
            };
            self.produce(9, 0).await;
            if step == at {
                meanwhile(&mut other).await;
            }
            answer.send(()).unwrap();
        };

        *self.gate.lock() = None;
        self.until_staging_has_ended().await;
        result.map(drop).map_err(|error| error.sqlstate)
    }

    /// A failed commit aborts its records in the background. That would be a conflict for a transaction that has begun by then.
    async fn until_staging_has_ended(&self) {
        let is_open = || self.node.shard.cut_of(&[self.topic]).partitions().any(|(_, cut)| !cut.open.is_empty());
        let ended = async {
            while is_open() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap();
    }

    async fn rows(&self) -> Vec<String> {
        self.node.client().sorted("SELECT * FROM t WHERE id < 9").await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_needs_no_pause_between_the_records_of_other_keys() {
    let busy = Busy::start().await;
    let other_key = async |other: &mut Client| drop(other.done("UPDATE t SET n = n + 10 WHERE id = 2").await);
    assert_eq!(busy.increment(Step::End, other_key).await, Ok(()));
    assert_eq!(busy.rows().await, ["1|1", "2|10"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_conflicts_before_the_staged_records_and_replaces_them_afterwards() {
    let busy = Busy::start().await;
    assert_eq!(busy.increment(Step::Staging, async |_: &mut Client| busy.produce(1, 50).await).await, Err("40001"));
    assert_eq!(busy.rows().await, ["1|50", "2|0"]);

    assert_eq!(busy.increment(Step::End, async |_: &mut Client| busy.produce(1, 70).await).await, Ok(()));
    assert_eq!(busy.rows().await, ["1|70", "2|0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_staged_commit_loses_no_update_of_another_transaction() {
    let busy = Busy::start().await;
    // The second statement has too many keys for apply to remember them.
    let many = "INSERT INTO t SELECT 1, 0 UNION ALL SELECT value, 0 FROM generate_series(10, 1100) AS ids(value) \
                ON CONFLICT (id) DO UPDATE SET n = t.n + 10";
    for (statement, expected) in [("UPDATE t SET n = n + 10 WHERE id = 1", "1|10"), (many, "1|20")] {
        let same_key = async |other: &mut Client| {
            other.done(statement).await;
            busy.produce(9, 0).await;
        };
        assert_eq!(busy.increment(Step::End, same_key).await, Err("40001"));
        assert_eq!(busy.rows().await, [expected, "2|0"]);
    }
}
