use std::sync::mpsc::channel;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_during_long_work() {
    let work = super::poll_sized(usize::MAX, async {
        let (sender, receiver) = channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60))
    });

    assert_eq!(tokio::spawn(work).await.unwrap(), Ok(()));
}
