//! Each test runs its work in a second process, which counts allocations and may end.

use std::hint::black_box;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::allowance::Allowance;
use crate::{
    Account, CountingAllocator, Interruption, Owner, ProcessLimits, UserAccounts, WorkLimits, allocator, counters,
    fatal, inherit,
};

const MIB: usize = 1 << 20;
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const LIMITS: ProcessLimits = ProcessLimits {
    statement_bytes_max: 40 * MIB,
    process_bytes_max: 100 * MIB,
    interrupted_cpu_max: Duration::from_millis(100),
    view_planning_cpu_max: Duration::from_millis(100),
    busy_workers_max: 1,
};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator { process_name: c"counting" };
static FAILED_VIEW: AtomicU64 = AtomicU64::new(0);

#[test]
fn memory_that_other_threads_free_causes_no_drift() {
    succeeds(|| {
        let producer = statement();
        let consumer = statement();
        let before = counters::process_bytes();
        let _kept = consumer.run(|| allocate(2));
        for _ in 0..2000 {
            let produce = producer.run(|| inherit(|| (0..50).map(|_| "x".repeat(999) + "y").collect::<Vec<_>>()));
            let (counted, uncounted) = thread::spawn(|| (produce(), vec![0u8; 10_000])).join().unwrap();
            assert!(producer.bytes() >= 50_000);
            consumer.run(|| drop((counted, uncounted)));
        }

        assert_eq!((producer.bytes(), producer.interruption(), consumer.bytes() / MIB), (0, None, 2));
        assert!(counters::process_bytes().abs_diff(before + 2 * MIB) < MIB);
    });
}

#[test]
fn a_statement_above_its_limit_is_interrupted_even_if_it_grows_in_small_steps() {
    succeeds(|| {
        let large = statement();
        let other = statement();
        let _kept: Vec<_> = (0..41 * 1024).map(|_| large.run(|| vec![1u8; 1024])).collect();
        assert_eq!((large.interruption(), other.interruption()), (Some(Interruption::StatementMemory), None));
    });
}

#[test]
fn the_statements_of_a_user_are_counted_together() {
    succeeds(|| {
        let users = UserAccounts::default();
        let ann = users.of("ann");
        ann.set_limits(WorkLimits { bytes_max: Some(30 * MIB), ..WorkLimits::default() });
        let [first, second] = [1, 2].map(|pid| {
            Account::open_for(Some(users.of("ann")), Owner::Statement { pid, user: "ann".into(), socket: None })
        });
        let _kept = first.run(|| allocate(20));
        assert!(ann.has_memory_for(0));

        let temporary = Account::open(Owner::TemporaryView { subscription: Some(second) });
        let _more = temporary.run(|| allocate(20));
        assert_eq!([first.interruption(), temporary.interruption()], [None, Some(Interruption::UserMemory)]);
        assert_eq!(["ann", "bob"].map(|name| users.of(name).has_memory_for(0)), [false, true]);

        drop(temporary);
        assert!(ann.has_memory_for(0));
    });
}

#[test]
fn an_allowance_can_be_used_at_once_and_returns_evenly() {
    let start = Instant::now();
    let mut allowance = Allowance::new(start);
    let allowed = [0, 0, 0, 29, 30, 30].map(|second| allowance.try_spend(0.5, start + Duration::from_secs(second)));
    assert_eq!(allowed, [true, true, false, false, true, false]);
}

#[test]
fn a_caller_that_can_handle_a_failed_allocation_keeps_its_memory() {
    succeeds(|| {
        let account = statement();
        let mut kept = account.run(|| vec![7u8; MIB]);
        account.run(|| kept.try_reserve(120 * MIB)).unwrap_err();
        assert_eq!((account.bytes() / MIB, kept[MIB - 1]), (1, 7));
    });
}

#[test]
fn the_largest_statement_is_interrupted_before_the_process_reaches_its_limit() {
    succeeds(|| {
        let view = view(7);
        let large = statement();
        let small = statement();
        let temporary = Account::open(Owner::TemporaryView { subscription: Some(large.clone()) });
        let _kept = [(&view, 50), (&small, 12), (&temporary, 28)].map(|(account, mib)| account.run(|| allocate(mib)));

        assert_eq!(until_interrupted(&large), Interruption::ProcessMemory);
        assert_eq!((view.interruption(), small.interruption()), (None, None));
    });
}

#[test]
fn a_step_that_does_not_return_is_interrupted_by_a_timeout_or_a_disconnect() {
    succeeds(|| {
        let timed = statement();
        timed.set_timeout(Some(Duration::from_millis(1)));
        assert_eq!(timed.poll(|| until_interrupted(&timed)), Interruption::Timeout);

        let (socket, _) = UnixStream::pair().unwrap();
        let left = Account::open(Owner::Statement { pid: 1, user: "ann".into(), socket: Some(socket.as_raw_fd()) });
        assert_eq!(left.poll(|| until_interrupted(&left)), Interruption::Cancelled);
    });
}

#[test]
fn interrupted_work_that_gets_no_processor_does_not_end_the_process() {
    succeeds(|| interrupted(statement()).run(|| thread::sleep(LIMITS.interrupted_cpu_max * 5)));
}

#[test]
fn steps_that_do_not_return_leave_workers_for_other_tasks() {
    succeeds(|| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let runtime = Box::leak(Box::new(runtime));
        for _ in 0..10 {
            let (begin, begun) = mpsc::channel();
            runtime.spawn(async move { statement().poll(|| (begin.send(()), thread::sleep(TEST_TIMEOUT * 2))) });
            begun.recv_timeout(TEST_TIMEOUT).unwrap();
        }
    });
}

#[test]
fn interrupted_work_that_continues_to_compute_ends_the_process() {
    ends(0, "sql.cancelled_cpu_ms_max; caused by a statement of user \"ann\"", || {
        interrupted(statement()).run(compute)
    });
}

#[test]
fn blocks_beyond_the_limits_are_on_the_disk_and_interrupt_only_their_statement() {
    succeeds(|| {
        crate::allow_overflow(&std::env::temp_dir(), u64::MAX).unwrap();
        let [large, other] = [statement(), statement()];
        let mut grown = large.run(|| vec![7u8; MIB]);
        large.run(|| grown.reserve_exact(109 * MIB));
        grown.push(8);
        // Each step is short, because an interrupted statement must not compute for long.
        let many: Vec<_> = (0..200).map(|_| large.run(|| allocate(1))).collect();
        let _kept = other.run(|| allocate(4));

        assert_eq!((large.interruption(), other.interruption()), (Some(Interruption::StatementMemory), None));
        assert!(large.bytes() >= 310 * MIB && counters::process_bytes() < 10 * MIB);
        large.run(|| grown.shrink_to_fit());
        assert_eq!(grown[MIB - 1..], [7, 8]);
        large.run(|| drop((grown, many)));
        assert_eq!(large.bytes(), 0);
    });
}

#[test]
fn a_view_is_blamed_for_a_stack_overflow() {
    fn recurse(depth: u64) -> u64 {
        if black_box(depth) == u64::MAX { 0 } else { black_box(recurse(depth + 1)) + 1 }
    }

    ends(7, "a stack overflow or an invalid memory access; caused by materialized view \"v7\"", || {
        thread::spawn(view(7).run(|| inherit(|| recurse(0)))).join().unwrap();
    });
}

#[test]
fn a_view_is_blamed_for_an_abort_while_a_statement_starts_it() {
    ends(7, "aborted; caused by materialized view", || statement().run(|| view(7).run(|| std::process::abort())));
}

#[test]
fn a_view_is_blamed_for_a_failed_allocation() {
    ends(7, "sql.process_memory_bytes_max", || view(7).run(|| drop(black_box(vec![0u8; 1 << 50]))));
}

#[test]
fn long_planning_of_a_view_is_interrupted_and_blamed_if_it_continues() {
    let planning = || Account::open(Owner::View { id: 7, name: "v".to_owned(), is_planning: true });
    ends(7, "did not stop", || {
        let account = planning();
        assert_eq!(account.run(|| until_interrupted(&account)), Interruption::Timeout);
        planning().run(compute);
    });
}

#[test]
fn the_largest_view_is_blamed_at_the_limit_of_the_process() {
    ends(7, "\"v7\"", || view(7).run(|| drop((allocate(90), view(8).run(|| allocate(20))))));
}

#[test]
fn the_largest_view_is_not_blamed_for_a_temporary_view() {
    let temporary = || Account::open(Owner::TemporaryView { subscription: None });
    ends(0, "a temporary view", || view(7).run(|| drop((allocate(85), temporary().run(|| allocate(20))))));
}

#[test]
fn a_view_is_not_blamed_for_a_signal_from_outside() {
    ends(0, "another process", || {
        // Linux prefers the thread whose id was given.
        let this_thread = std::fs::read_link("/proc/thread-self").unwrap();
        let kill = format!("read line; kill -SEGV {}", this_thread.file_name().unwrap().display());
        view(7).run(|| {
            // Starting a process takes locks that the report can need. So the signal waits until the input is closed.
            let mut shell = Command::new("sh").args(["-c", &kill]).stdin(std::process::Stdio::piped()).spawn().unwrap();
            shell.wait().unwrap();
            thread::sleep(TEST_TIMEOUT);
        });
    });
}

fn statement() -> Account {
    Account::open(Owner::Statement { pid: 1, user: "ann".into(), socket: None })
}

fn view(id: u64) -> Account {
    Account::open(Owner::View { id, name: format!("v{id}"), is_planning: false })
}

fn interrupted(account: Account) -> Account {
    account.interrupt(Interruption::Cancelled);
    account
}

fn allocate(mib: usize) -> Vec<Vec<u8>> {
    (0..mib).map(|_| black_box(Vec::with_capacity(MIB))).collect()
}

fn compute() {
    let began = Instant::now();
    while began.elapsed() < TEST_TIMEOUT {}
}

fn until_interrupted(account: &Account) -> Interruption {
    let began = Instant::now();
    while account.interruption().is_none() && began.elapsed() < TEST_TIMEOUT {
        thread::yield_now();
    }
    account.interruption().unwrap()
}

fn succeeds(work: impl FnOnce()) {
    let (status, log) = in_second_process(work);
    assert_eq!((status, &*log), (Some(0), "finished\n"));
}

fn ends(failed_view: u64, message: &str, work: impl FnOnce()) {
    let (status, log) = in_second_process(work);
    assert_eq!((status, log.matches("ERROR").count()), (Some(fatal::EXIT_STATUS), 1), "{log}");
    assert!(log.contains(message) && log.contains(&format!("failed view {failed_view}\n")), "{log}");
}

/// Starts the calling test again, and returns its exit status and log.
fn in_second_process(work: impl FnOnce()) -> (Option<i32>, String) {
    if allocator::is_counting() {
        let writer = || {
            eprintln!("failed view {}", FAILED_VIEW.load(Ordering::Acquire));
            std::io::stderr()
        };
        tracing_subscriber::fmt().with_writer(writer).init();
        static FAILED_USER: AtomicU64 = AtomicU64::new(0);
        crate::enforce(LIMITS, &FAILED_VIEW, &FAILED_USER).unwrap();

        work();
        eprintln!("finished");
        std::process::exit(0);
    }
    assert_ne!(std::env::args().next().unwrap(), "counting");

    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg0("counting").args([thread::current().name().unwrap(), "--exact", "--nocapture"]);
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}
