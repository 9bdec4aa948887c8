use std::cell::Cell;
use std::future::ready;
use std::task::{Context, Waker};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::*;
use crate::Task;

const SERVED: u8 = b's';
const REFUSED: u8 = b'r';
const PANIC: u8 = b'!';
const LONG: Duration = Duration::from_secs(60);

/// Sends one byte that says whether the connection is served or refused, then echoes until the client disconnects.
struct Echo {
    sends_refusal: bool,
    open: watch::Sender<usize>,
}

impl Protocol for Echo {
    fn name(&self) -> &'static str {
        "echo"
    }

    fn serve(&self, connection: Connection) -> Task {
        echo(connection.stream, SERVED)
    }

    fn refuse(&self, connection: Connection) -> Option<Task> {
        self.sends_refusal.then(|| echo(connection.stream, REFUSED))
    }

    fn report_open(&self, connections: usize) {
        self.open.send_replace(connections);
    }
}

fn echo(mut stream: TcpStream, greeting: u8) -> Task {
    Box::pin(async move {
        assert!(stream.nodelay().unwrap());
        stream.write_u8(greeting).await.unwrap();
        while let Ok(byte) = stream.read_u8().await {
            assert_ne!(byte, PANIC);
            stream.write_u8(byte).await.unwrap();
        }
    })
}

struct Server {
    addr: SocketAddr,
    open: watch::Receiver<usize>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<OpenConnections>,
}

impl Server {
    async fn start(connections_max: usize, shutdown_grace: Duration, sends_refusal: bool) -> Self {
        let limits = Limits { connections_max, shutdown_grace };
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), limits).await.unwrap();
        let addr = listener.local_addr();
        let (report, open) = watch::channel(0);
        let (stop, stopped) = oneshot::channel();
        let protocol = Echo { sends_refusal, open: report };
        let shutdown = async { stopped.await.unwrap_or_default() };
        let task = tokio::spawn(async move { listener.accept_until(&protocol, shutdown).await });
        Self { addr, open, stop, task }
    }

    /// Connects and checks the first byte. `None` expects the server to close the connection.
    async fn connect(&self, greeting: Option<u8>) -> TcpStream {
        let mut client = TcpStream::connect(self.addr).await.unwrap();
        assert_eq!(next_byte(&mut client).await, greeting);
        client
    }

    async fn wait_for_open(&mut self, connections: usize) {
        timeout(LONG, self.open.wait_for(|open| *open == connections)).await.unwrap().unwrap();
    }

    async fn stop_accepting(self) -> OpenConnections {
        self.stop.send(()).unwrap();
        self.task.await.unwrap()
    }
}

async fn next_byte(client: &mut TcpStream) -> Option<u8> {
    timeout(LONG, client.read_u8()).await.unwrap().ok()
}

async fn assert_echoes(client: &mut TcpStream) {
    client.write_u8(7).await.unwrap();
    assert_eq!(next_byte(client).await, Some(7));
}

#[tokio::test]
async fn connections_above_the_limit_are_closed_until_one_ends() {
    let mut server = Server::start(2, LONG, false).await;
    let first = server.connect(Some(SERVED)).await;
    let _second = server.connect(Some(SERVED)).await;
    server.connect(None).await;
    drop(first);
    server.wait_for_open(1).await;
    server.connect(Some(SERVED)).await;
}

#[tokio::test]
async fn refusals_in_progress_are_limited_too() {
    let server = Server::start(1, LONG, true).await;
    let _served = server.connect(Some(SERVED)).await;
    let _refused = server.connect(Some(REFUSED)).await;
    server.connect(None).await;
}

#[tokio::test]
async fn a_panic_ends_only_its_own_connection() {
    let mut server = Server::start(2, LONG, false).await;
    let mut healthy = server.connect(Some(SERVED)).await;
    server.connect(Some(SERVED)).await.write_u8(PANIC).await.unwrap();
    server.wait_for_open(1).await;
    assert_echoes(&mut healthy).await;
    server.connect(Some(SERVED)).await;
}

#[tokio::test]
async fn shutdown_closes_the_port_and_waits_for_open_connections() {
    let server = Server::start(2, 2 * LONG, false).await;
    let addr = server.addr;
    let mut client = server.connect(Some(SERVED)).await;
    let drained = tokio::spawn(server.stop_accepting().await.drain());
    assert!(TcpStream::connect(addr).await.is_err());
    assert_echoes(&mut client).await;
    assert!(!drained.is_finished());
    drop(client);
    timeout(LONG, drained).await.unwrap().unwrap();
}

#[tokio::test]
async fn connections_are_closed_after_the_grace_period() {
    let server = Server::start(1, Duration::ZERO, false).await;
    let mut client = server.connect(Some(SERVED)).await;
    timeout(LONG, server.stop_accepting().await.drain()).await.unwrap();
    assert_eq!(next_byte(&mut client).await, None);
}

#[tokio::test]
async fn a_failed_accept_is_retried_after_a_pause() {
    let attempts = Cell::new(0);
    let mut accepted = pin!(retry_accept("echo", || {
        attempts.set(attempts.get() + 1);
        ready(if attempts.get() < 3 { Err(io::Error::other("too many open files")) } else { Ok(()) })
    }));
    assert!(accepted.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert_eq!(attempts.get(), 1);
    accepted.await;
    assert_eq!(attempts.get(), 3);
}
