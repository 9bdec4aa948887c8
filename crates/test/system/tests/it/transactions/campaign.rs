//! One run: a server or a cluster, its clients, the kills and the history check.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use daybook_test_harness::{Cluster, Launch, Server};
use daybook_test_history::transactions::{History, Isolation, Plan, check_history};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tempfile::TempDir;

use crate::transactions::instance::Instance;
use crate::transactions::reading;
use crate::transactions::recorder::Recorder;
use crate::transactions::transformer::Transformer;
use crate::transactions::writer::TransactionalClient;

/// Writers write to the first one, transformers from there to the second.
pub const TOPICS: [&str; 2] = ["noted", "transformed"];
pub const PARTITIONS_PER_TOPIC: usize = 3;
/// The timeout for operations that must eventually succeed, on the slowest machine.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a producer waits for the response to a commit that a kill interrupts.
const INTERRUPTED: Duration = Duration::from_millis(200);
/// The maximum delay from commit request to kill, so that kills occur before, during and after the commit.
const DELAY_MICROS_MAX: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    pub members: u32,
    pub writers: u64,
    /// Transactions between a start and the next kill.
    pub ended: u64,
    pub kills: u64,
    pub seed: u64,
}

/// State shared by all clients.
pub struct CampaignContext {
    pub bootstrap: String,
    pub recorder: Arc<Recorder>,
    is_over: AtomicBool,
}

impl CampaignContext {
    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    pub fn partition_count(&self) -> usize {
        TOPICS.len() * PARTITIONS_PER_TOPIC
    }

    pub fn topic_partition(&self, partition: usize) -> (&'static str, i32) {
        (TOPICS[partition / PARTITIONS_PER_TOPIC], (partition % PARTITIONS_PER_TOPIC) as i32)
    }

    pub fn partition_of(&self, topic: &str, in_topic: i32) -> usize {
        let topic = TOPICS.iter().position(|name| *name == topic).expect("only these are read");
        topic * PARTITIONS_PER_TOPIC + in_topic as usize
    }

    /// The group's offset in a partition. An offset that may still change is not reported.
    pub fn group_offset(
        &self,
        consumer: &BaseConsumer,
        partition: usize,
        timeout: Duration,
    ) -> KafkaResult<Option<i64>> {
        let (topic, in_topic) = self.topic_partition(partition);
        let mut asked = TopicPartitionList::new();
        asked.add_partition(topic, in_topic);
        let reported = consumer.committed_offsets(asked, timeout)?;
        let element = reported.find_partition(topic, in_topic).expect("what is asked for is answered");
        element.error()?;
        Ok(match element.offset() {
            Offset::Offset(offset) => Some(offset),
            _ => None,
        })
    }
}

type Work = JoinHandle<()>;

impl Campaign {
    /// Reads the environment. The defaults suit a development build on two cores.
    pub fn from_environment(is_cluster: bool) -> Self {
        let number = |name: &str, default: u64| {
            let variable = format!("DAYBOOK_TRANSACTIONS_{name}");
            let text = std::env::var(&variable).ok();
            text.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
        };
        Self {
            members: if is_cluster { number("MEMBERS", 3) as u32 } else { 1 },
            writers: number("WRITERS", 5),
            ended: number("ENDED", if is_cluster { 20 } else { 60 }),
            kills: number("KILLS", if is_cluster { 2 } else { 4 }),
            seed: daybook_test_harness::seed(),
        }
    }

    pub fn run(self) {
        println!("{self:?}");
        let data = TempDir::new().unwrap();
        let checked = self.carry_out(data.path()).and_then(|history| {
            let begin = Instant::now();
            let summary = check_history(&history).map_err(|violation| violation.to_string())?;
            println!("{summary:?}; judged in {:.1?}", begin.elapsed());
            Ok(summary)
        });
        match checked {
            Ok(summary) => assert!(summary.kinds.are_all() && summary.transformed > 0, "{summary:?}"),
            Err(fault) => panic!("{self:?}: {fault}\nthe data directory is left in {}", data.keep().display()),
        }
    }

    fn carry_out(self, data: &Path) -> Result<History, String> {
        // Use the smallest allowed sizes, so that files roll and checkpoints run constantly.
        let launch = Launch::on(data)
            .set("wal.segment_bytes", "1048576")
            .set("checkpoint.wal_bytes", "1048576")
            .set("checkpoint.interval_ms", "100");
        let mut cluster = Cluster::start(launch, self.members);
        make_topics(&cluster.addresses(Server::kafka))?;
        let shared = Arc::new(CampaignContext {
            bootstrap: cluster.addresses(Server::kafka),
            recorder: Arc::default(),
            is_over: AtomicBool::new(false),
        });
        let fault = Arc::new(Mutex::new(None));
        let workers = self.begin_work(&shared, &fault);
        let mut rng = StdRng::seed_from_u64(self.seed);
        let begin = Instant::now();
        for kill in 0..self.kills {
            self.load(&shared)?;
            self.kill_in_commit(kill, &mut cluster, &shared, &mut rng)?;
        }
        self.load(&shared)?;
        await_every_kind(&shared)?;
        shared.is_over.store(true, Ordering::Relaxed);
        for worker in workers {
            worker.join().map_err(|_| "a worker panicked".to_owned())?;
        }
        if let Some(fault) = fault.lock().take() {
            return Err(format!("{fault}; server log:\n{}", cluster.members().map(Server::log).collect::<String>()));
        }
        println!("{} transactions in {:.1?}", shared.recorder.ended(), begin.elapsed());
        // Taking a transactional id ends its open transaction.
        for transactional_id in 0..self.transactional_ids() {
            Instance::open(&shared, transactional_id, 1_000)?;
        }
        let found = reading::find(&shared)?;
        cluster.terminate();
        Ok(History { found, ..shared.recorder.take() })
    }

    /// One per writer, one per transformer, and one for the producer that commits during kills.
    fn transactional_ids(self) -> u32 {
        self.writers as u32 + PARTITIONS_PER_TOPIC as u32 + 1
    }

    fn begin_work(self, shared: &Arc<CampaignContext>, fault: &Arc<Mutex<Option<String>>>) -> Vec<Work> {
        let writers = self.writers as u32;
        let mut workers = Vec::new();
        let mut spawn = |work: Box<dyn FnOnce() -> Result<(), String> + Send>| {
            let shared = Arc::clone(shared);
            let fault = Arc::clone(fault);
            workers.push(std::thread::spawn(move || {
                if let Err(found) = work() {
                    shared.is_over.store(true, Ordering::Relaxed);
                    fault.lock().get_or_insert(found);
                }
            }));
        };
        for number in 0..writers {
            let writer = TransactionalClient::new(shared, number, self.seed);
            spawn(Box::new(move || writer.run()));
        }
        for partition in 0..PARTITIONS_PER_TOPIC {
            let transformer = Transformer::new(shared, writers + partition as u32, partition, self.seed);
            spawn(Box::new(move || transformer.run()));
        }
        for isolation in [Isolation::Committed, Isolation::Uncommitted] {
            let shared = Arc::clone(shared);
            spawn(Box::new(move || reading::follow(&shared, isolation)));
        }
        let looking = Arc::clone(shared);
        spawn(Box::new(move || reading::look(&looking)));
        workers
    }

    /// Waits for transactions to end.
    fn load(self, shared: &CampaignContext) -> Result<(), String> {
        let target = shared.recorder.ended() + self.ended;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while shared.recorder.ended() < target && !shared.is_over() {
            if Instant::now() > deadline {
                return Err(format!("{} transactions did not end within {TEST_TIMEOUT:?}", self.ended));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Kills the server during a commit and restarts it after the producer gives up. The first kill precedes the commit
    /// request, so at least one commit is unanswered.
    fn kill_in_commit(
        self,
        kill: u64,
        cluster: &mut Cluster,
        shared: &Arc<CampaignContext>,
        rng: &mut StdRng,
    ) -> Result<(), String> {
        let instance = Instance::open(shared, self.transactional_ids() - 1, 60_000)?;
        let transaction = instance.begin(Plan::Interrupt)?;
        if !instance.write(transaction, 0..PARTITIONS_PER_TOPIC) {
            return Err("could not write a transaction although no fault was injected".to_owned());
        }
        let delay = Duration::from_micros(rng.random_range(0..DELAY_MICROS_MAX));
        let commit = |instance: &Instance| instance.commit_within(transaction, INTERRUPTED);
        let node = cluster.victim(kill);
        let server = cluster.take(node);
        if kill == 0 {
            server.kill();
            let _ = commit(&instance)?;
        } else {
            let _ = std::thread::scope(|scope| {
                let committing = scope.spawn(|| commit(&instance));
                std::thread::sleep(delay);
                server.kill();
                committing.join().expect("it doesn't panic")
            })?;
        }
        drop(instance);
        // Killed again before it has recovered.
        while rng.random_bool(0.3) {
            let process = cluster.launch(node).spawn().map_err(|error| error.to_string())?;
            std::thread::sleep(Duration::from_millis(rng.random_range(0..300)));
            process.kill();
        }
        cluster.restart(&[node]);
        Ok(())
    }
}

/// The run continues until every kind of transaction outcome has occurred.
fn await_every_kind(shared: &CampaignContext) -> Result<(), String> {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !shared.recorder.kinds().are_all() && !shared.is_over() {
        if Instant::now() > deadline {
            return Err(format!("not every kind of ending came: {:?}", shared.recorder.kinds()));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn make_topics(bootstrap: &str) -> Result<(), String> {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().map_err(|error| error.to_string())?;
    let topics = TOPICS.map(|name| NewTopic::new(name, PARTITIONS_PER_TOPIC as i32, TopicReplication::Fixed(1)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let made =
        runtime.block_on(admin.create_topics(&topics, &AdminOptions::new())).map_err(|error| error.to_string())?;
    made.into_iter().try_for_each(|made| made.map(|_| ()).map_err(|(topic, code)| format!("{topic}: {code}")))
}
