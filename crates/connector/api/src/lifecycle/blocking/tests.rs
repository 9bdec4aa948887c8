//! Tests that a connector is woken although a nested `block_on` has consumed its wake-up. Without that, a source would
//! never connect again if its pause ended during a query.

use std::time::Duration;

use tokio::runtime::{Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::{block_in_place, yield_now};

#[test]
fn a_wake_up_during_a_nested_call_is_not_lost() {
    let runtime = Runtime::new().unwrap();
    let (done, ended) = std::sync::mpsc::channel();
    let (end_pause, pause) = oneshot::channel();
    let query = async {
        end_pause.send(()).unwrap();
        block_in_place(|| Handle::current().block_on(yield_now()));
    };
    runtime.spawn_blocking(move || done.send(super::block_on(futures::future::join(pause, query))));

    let result = ended.recv_timeout(Duration::from_secs(30));
    daybook_world::drop_in_background(runtime);
    assert_eq!(result, Ok((Ok(()), ())));
}
