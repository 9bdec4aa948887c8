//! A job that blocks must not delay the others, and an idle job must hold no thread.

use std::sync::{Arc, Barrier, mpsc};

use tokio::sync::watch;

use super::{Job, Pool};

const STACK_BYTES: usize = 1 << 20;

#[test]
fn blocked_jobs_do_not_starve_others_and_idle_jobs_hold_no_thread() {
    let pool = Pool::start("test", STACK_BYTES).unwrap();
    let count = pool.0.cores + 8;
    let all_running = Arc::new(Barrier::new(count + 1));
    let resume = watch::Sender::new(());
    let (report, ended) = mpsc::channel();

    let spawn = |_| {
        let all_running = Arc::clone(&all_running);
        let mut resumed = resume.subscribe();
        let report = report.clone();
        pool.spawn(async move {
            all_running.wait();
            resumed.changed().await.unwrap();
            report.send(()).unwrap();
        })
    };
    let jobs: Vec<_> = (0..count).map(spawn).collect();

    all_running.wait();
    while pool.0.queue.lock().threads > pool.0.cores {
        std::thread::yield_now();
    }

    drop(pool);
    resume.send_replace(());
    jobs.into_iter().for_each(Job::join);
    assert_eq!(ended.try_iter().count(), count);
}

#[test]
fn a_deferred_job_runs_while_the_turn_that_has_woken_it_blocks() {
    let pool = Pool::start("test", STACK_BYTES).unwrap();
    let (question, mut questions) = watch::channel(0);
    let (answer, answers) = mpsc::channel();
    let (start, mut started) = watch::channel(0);
    let (report, reports) = mpsc::channel();

    pool.spawn(async move {
        while questions.changed().await.is_ok() {
            answer.send(*questions.borrow()).unwrap();
        }
    });
    pool.spawn(async move {
        while started.changed().await.is_ok() {
            question.send_replace(*started.borrow());
            report.send(answers.recv().unwrap()).unwrap();
        }
    });

    for number in 1..=20 {
        start.send_replace(number);
        assert_eq!(reports.recv(), Ok(number));
    }
}
