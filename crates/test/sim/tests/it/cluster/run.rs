//! One run: its runtime, random numbers and trace. A run has a thread to itself, so these are thread-local.
//!
//! A violation is a panic. A panic in any task fails the run, even if the code under test catches it.

use std::cell::RefCell;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::Duration;

use daybook_command::MemberId;
use daybook_types::ShardId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

/// Simulated seconds after which a run counts as stalled.
const SECONDS_MAX: u64 = 900;

thread_local! {
    static RUN: RefCell<Option<Run>> = const { RefCell::new(None) };
}

struct Run {
    rng: SmallRng,
    began: Instant,
    ticks: u64,
    hasher: DefaultHasher,
    report: Report,
}

/// What happened in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// Faults, starts and elections, with their times.
    pub trace: Vec<String>,
    /// A hash of all messages and client operations, with their times.
    pub fingerprint: u64,
    pub violation: Option<String>,
}

/// Runs `scenario` until it ends or a task panics.
pub fn simulate(seed: u64, scenario: impl Future<Output = ()>) -> Report {
    record_panics();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let began = runtime.block_on(async { Instant::now() });
    let report = Report { seed, ..Report::default() };
    RUN.set(Some(Run { rng: SmallRng::seed_from_u64(seed), began, ticks: 0, hasher: DefaultHasher::new(), report }));
    let _log = std::env::var("DAYBOOK_SIM_LOG").ok().map(|filter| {
        let time: fn(&mut Writer<'_>) -> fmt::Result = |out| write!(out, "{:>7} ms", now_ms());
        let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(filter)).with_timer(time);
        tracing::subscriber::set_default(log.with_ansi(false).finish())
    });
    let watched = async {
        tokio::select! {
            biased;
            () = scenario => {}
            () = violated() => {}
        }
    };
    // The hook has recorded a panic.
    let _ = panic::catch_unwind(AssertUnwindSafe(|| runtime.block_on(watched)));
    let report = with(|run| Report { fingerprint: run.hasher.finish(), ..run.report.clone() });
    drop(runtime);
    RUN.set(None);
    report
}

/// The seeds that the environment selects; by default the first `count`.
pub fn seeds(count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    match (number("DAYBOOK_SIM_SEED"), number("DAYBOOK_SIM_SEEDS")) {
        (Some(first), wanted) => first..first + wanted.unwrap_or(1),
        (None, wanted) => 0..wanted.unwrap_or(count),
    }
}

/// Runs a directed scenario with a few seeds.
pub fn check(scenario: impl AsyncFn()) {
    check_seeds(3, scenario);
}

/// Uses one seed, unless the environment selects more.
pub fn check_once(scenario: impl AsyncFn()) {
    check_seeds(1, scenario);
}

fn check_seeds(count: u64, scenario: impl AsyncFn()) {
    for seed in seeds(count) {
        let report = simulate(seed, scenario());
        assert!(report.violation.is_none(), "{report}");
    }
}

async fn violated() {
    while with(|run| run.report.violation.is_none()) {
        assert!(now_ms() < SECONDS_MAX * 1000, "the run did not end");
        sleep_ms(1000).await;
    }
}

fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !RUN.with(|run| run.try_borrow().is_ok_and(|run| run.is_some())) {
                return previous(info);
            }
            let violation = format!("at {} ms, {info}", now_ms());
            with(|run| run.report.violation = run.report.violation.take().or(Some(violation)));
        }));
    });
}

fn with<T>(access: impl FnOnce(&mut Run) -> T) -> T {
    RUN.with_borrow_mut(|run| access(run.as_mut().expect("this thread runs a simulation")))
}

/// Simulated time since the start of the run.
pub fn now_ms() -> u64 {
    with(|run| run.began.elapsed().as_millis() as u64)
}

pub async fn sleep_ms(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

/// `None` if `future` takes longer than `ms` of simulated time.
pub async fn within<T>(ms: u64, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(ms), future).await.ok()
}

/// The next value of the counter that orders the operations of all clients.
pub fn tick() -> u64 {
    fingerprint(());
    with(|run| {
        run.ticks += 1;
        run.ticks
    })
}

pub fn random(range: Range<u64>) -> u64 {
    with(|run| run.rng.random_range(range))
}

pub fn chance(percent: u64) -> bool {
    percent > 0 && random(0..100) < percent
}

pub fn pick<T: Clone>(items: &[T]) -> T {
    items[random(0..items.len() as u64) as usize].clone()
}

pub fn trace(event: impl fmt::Display) {
    tracing::info!("{event}");
    let line = format!("{:>7} ms  {event}", now_ms());
    with(|run| run.report.trace.push(line));
}

pub fn trace_member(shard: ShardId, member: MemberId, event: impl fmt::Display) {
    match shard.0 {
        0 => trace(format_args!("{} {event}", member.node)),
        shard => trace(format_args!("{} (data shard {shard}) {event}", member.node)),
    }
}

/// Adds `event` and the current time to the fingerprint.
pub fn fingerprint(event: impl Hash) {
    let timed = (now_ms(), event);
    with(|run| timed.hash(&mut run.hasher));
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, trace, violation, .. } = self;
        writeln!(f, "{}", trace.join("\n"))?;
        writeln!(f, "seed {seed}: {}", violation.as_deref().unwrap_or("no violation"))?;
        writeln!(f, "To repeat this run, set DAYBOOK_SIM_SEED={seed}.")
    }
}
