//! One run: a server or a cluster, its writers, the kills and the history check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use daybook_test_harness::{Cluster, Launch, Server};
use daybook_test_history::linear::{History, Request, StreamPart, check_history};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::linear::http::Connection;
use crate::linear::recorder::Recorder;
use crate::linear::writer::{CATEGORIES, EventClient, Seen, ServerState, WritersContext};
use crate::linear::{kafka, reading, store};

/// The timeout for that many responses on the slowest machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Between an answer and the kill, so that kills fall anywhere.
const DELAY_MICROS_MAX: u64 = 5_000;
/// From the beginning of an orderly stop to the kill.
const STOP_MICROS_MAX: u64 = 50_000;
const PRODUCERS: usize = 4;
/// Requests per tag and per contended stream. Fewer tags and streams make the search for an order slow; more give too
/// few conflicts.
const REQUESTS_PER_TAG: u64 = 200;
const REQUESTS_PER_HOT_STREAM: u64 = 750;
/// The search for an order goes one call deeper with each operation on an object.
const CHECKER_STACK_BYTES: usize = 1024 * 1024 * 1024;

#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    pub members: u32,
    pub writers: u64,
    pub streams: u64,
    /// Answered between a start and the next kill.
    pub requests: u64,
    pub kills: u64,
    pub seed: u64,
}

impl Campaign {
    /// Reads the environment. The defaults suit a development build on two cores.
    pub fn from_environment(is_cluster: bool) -> Self {
        let number = |name: &str, default: u64| {
            let variable = format!("DAYBOOK_LINEAR_{name}");
            let text = std::env::var(&variable).ok();
            text.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
        };
        Self {
            members: if is_cluster { number("MEMBERS", 3) as u32 } else { 1 },
            writers: number("WRITERS", if is_cluster { 16 } else { 200 }),
            streams: number("STREAMS", if is_cluster { 300 } else { 2000 }),
            requests: number("REQUESTS", if is_cluster { 300 } else { 3000 }),
            kills: number("KILLS", 3),
            seed: daybook_test_harness::seed(),
        }
    }

    pub fn run(self) {
        println!("{self:?}");
        let data = TempDir::new().unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let checked = runtime.block_on(self.carry_out(&data)).and_then(|history| {
            let begin = Instant::now();
            let check_history = move || check_history(&history).map_err(|violation| violation.to_string());
            let check_history =
                std::thread::Builder::new().stack_size(CHECKER_STACK_BYTES).spawn(check_history).unwrap();
            let summary = check_history.join().unwrap()?;
            println!("{summary:?}; judged in {:.1?}", begin.elapsed());
            Ok(summary)
        });
        match checked {
            // A run without refusals or failures proves nothing.
            Ok(summary) => {
                assert!(summary.refused > 0 && summary.produced > 0, "{summary:?}");
                // Whether a retried request had already succeeded depends on timing. The unit tests of the rules cover
                // that case.
                let met = summary.unknown > summary.unknown_produced;
                assert!(met || self.kills == 0, "no kill met a request: {summary:?}");
            }
            Err(fault) => panic!("{self:?}: {fault}\nthe data directory is left in {}", data.keep().display()),
        }
    }

    async fn carry_out(self, data: &TempDir) -> Result<History, String> {
        let launch = Launch::on(data.path())
            .set("kafka.default_partitions", "3")
            .set("wal.segment_bytes", "1048576")
            .set("checkpoint.wal_bytes", "1048576")
            .set("checkpoint.interval_ms", "200");
        let mut cluster = Cluster::start(launch, self.members);
        let (state, states) = watch::channel(ServerState::Up);
        let shared = Arc::new(self.share(&cluster, states));
        make_topics(&shared).await?;
        let writer = |number| tokio::spawn(EventClient::new(Arc::clone(&shared), number, self.seed).run());
        let writers: Vec<_> = (0..self.writers as usize).map(writer).collect();
        let mut rng = StdRng::seed_from_u64(self.seed);
        let begin = Instant::now();
        for kill in 0..self.kills {
            self.load(&shared).await?;
            tokio::time::sleep(Duration::from_micros(rng.random_range(0..DELAY_MICROS_MAX))).await;
            let node = cluster.victim(kill);
            let server = cluster.take(node);
            // Some kills interrupt a graceful shutdown.
            if rng.random_bool(0.3) {
                server.begin_to_stop();
                tokio::time::sleep(Duration::from_micros(rng.random_range(0..STOP_MICROS_MAX))).await;
            }
            state.send_replace(if self.members == 1 { ServerState::Down } else { ServerState::Up });
            server.kill();
            // Otherwise the member returns during the election.
            if self.members > 1 && kill.is_multiple_of(2) {
                self.load(&shared).await?;
            }
            cluster.restart(&[node]);
            state.send_replace(ServerState::Up);
        }
        self.load(&shared).await?;
        shared.is_over.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.map_err(|error| error.to_string())?;
        }
        if let Some(fault) = shared.fault.lock().take() {
            return Err(format!("{fault}; server log:\n{}", cluster.members().map(Server::log).collect::<String>()));
        }
        let loading = begin.elapsed();
        let begin = Instant::now();
        let mut history = shared.recorder.take();
        let server = cluster.member(cluster.leader());
        history.found = reading::find(server.http(), server.kafka(), &history.requests).await?;
        println!("{loading:.1?} under load, {:.1?} reading", begin.elapsed());
        cluster.terminate();
        Ok(history)
    }

    fn share(self, cluster: &Cluster, states: watch::Receiver<ServerState>) -> WritersContext {
        // A cluster also answers while a member is down or starting.
        let requests = self.requests * (self.kills + 1) * if self.members > 1 { 8 } else { 1 };
        let tags = requests / REQUESTS_PER_TAG + 1;
        let stream = |number: u64| format!("{}-{number}", CATEGORIES[number as usize % CATEGORIES.len()]);
        WritersContext {
            http: cluster.members().map(|member| member.http().to_owned()).collect(),
            recorder: Recorder::default(),
            streams: (0..self.streams).map(stream).map(Seen::new).collect(),
            hot_streams: (requests / REQUESTS_PER_HOT_STREAM) as usize + 1,
            tags: (0..tags).map(|number| format!("tag:{number}")).map(Seen::new).collect(),
            producers: (0..PRODUCERS).map(|_| kafka::producer(&cluster.addresses(Server::kafka))).collect(),
            server: states,
            fault: parking_lot::Mutex::default(),
            is_over: AtomicBool::new(false),
        }
    }

    /// Waits for answers.
    async fn load(self, shared: &WritersContext) -> Result<(), String> {
        let target = shared.recorder.answered() + self.requests;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while shared.recorder.answered() < target && !shared.is_over.load(Ordering::Relaxed) {
            if Instant::now() > deadline {
                return Err(format!("{} requests were not answered within {TEST_TIMEOUT:?}", self.requests));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}

/// Kafka's producers would make topics without an index of streams.
async fn make_topics(shared: &WritersContext) -> Result<(), String> {
    let mut connection = Connection::open(&shared.http[0]).await.map_err(|error| error.to_string())?;
    for category in CATEGORIES {
        let part = StreamPart {
            stream: format!("{category}-first"),
            expected: daybook_test_history::linear::Expected::NoStream,
            events: 1,
        };
        let request = Request { streams: vec![part], ..Request::default() };
        let number = shared.recorder.request(request.clone());
        let begin = shared.recorder.tick();
        let answer = connection.post("/append", &store::body(number, &request)).await;
        let outcome = store::outcome(&request, &answer.map_err(|error| error.to_string())?)?;
        shared.recorder.attempt(number, begin, outcome);
    }
    Ok(())
}
