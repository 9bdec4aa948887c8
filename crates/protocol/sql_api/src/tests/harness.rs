//! The SQL API over an engine in a temporary directory, and a client that sends raw messages.

use std::sync::Arc;
use std::time::Duration;

use daybook_auth::{Access, AccessOptions};
use daybook_session::{Sql, SqlOptions, SqlParts};
use daybook_test_shard::TestShard;
use daybook_view::{ViewOptions, Views};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cancel::Cancels;
use crate::connection::{SqlListenerContext, serve};
use crate::meter::Meter;
use crate::options::Options;
use crate::termination::End;

/// An upper bound on waits in tests, not a performance requirement.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Less than most answers, so that writes have to wait for reads.
const PIPE_BYTES: usize = 4096;

pub struct TestServer {
    pub stop: watch::Sender<bool>,
    shared: SqlListenerContext,
    log: TestShard,
}

/// A message from the server.
pub type Answer = (u8, Vec<u8>);

pub struct Client {
    pipe: DuplexStream,
    served: JoinHandle<End>,
}

impl TestServer {
    pub async fn open() -> Self {
        Self::with_access(AccessOptions::default()).await
    }

    pub async fn with_access(options: AccessOptions) -> Self {
        let log = TestShard::start().await;
        let views = Views::start(log.handle().into(), log.dir().join("views"), ViewOptions::default());
        let views = views.await.expect("they start");
        let access = Access::new(log.handle(), options);
        let sql = Sql::new(SqlParts {
            shard: log.handle().into(),
            access,
            views,
            sources: None,
            sinks: None,
            options: SqlOptions::default(),
        });
        let (stop, stopping) = watch::channel(false);
        let options = Arc::new(Options { message_bytes_max: 1024 * 1024, ..Options::default() });
        let shared = SqlListenerContext { sql, options, cancels: Cancels::default(), meter: Meter::new(), stopping };
        Self { stop, shared, log }
    }

    /// The SQL routes of the HTTP port.
    pub fn router(&self) -> axum::Router {
        let SqlListenerContext { sql, options, stopping, .. } = &self.shared;
        let anonymous = sql.access().anonymous(sql.access().internal().origin());
        crate::http::router(sql.clone(), self.log.handle().into(), Options::clone(options), stopping.clone())
            .layer(axum::Extension(anonymous))
    }

    /// A connection that has not sent anything yet.
    pub async fn connect(&self) -> Client {
        let (pipe, served) = tokio::io::duplex(PIPE_BYTES);
        let (reading, writing) = tokio::io::split(served);
        let remote = daybook_listen::Remote::plain(([127, 0, 0, 1], 1).into());
        let served = tokio::spawn(serve(self.shared.clone(), remote, None, reading, writing));
        Client { pipe, served }
    }

    /// A connection that is ready for queries.
    pub async fn client(&self) -> Client {
        let mut client = self.connect().await;
        client.send(&startup(&[("user", "ann")])).await;
        client.until_ready().await;
        client
    }
}

impl Client {
    pub async fn send(&mut self, bytes: &[u8]) {
        timeout(TEST_TIMEOUT, self.pipe.write_all(bytes)).await.expect("the server reads").expect("still connected");
    }

    /// Sends as much as the server accepts; it may have closed the connection.
    pub async fn send_all(&mut self, bytes: &[u8]) {
        let _ = timeout(TEST_TIMEOUT, self.pipe.write_all(bytes)).await.expect("the server reads or closes");
    }

    pub async fn byte(&mut self) -> u8 {
        timeout(TEST_TIMEOUT, self.pipe.read_u8()).await.expect("an answer").expect("still connected")
    }

    /// `None` at the end.
    pub async fn next(&mut self) -> Option<Answer> {
        timeout(TEST_TIMEOUT, async {
            let kind = self.pipe.read_u8().await.ok()?;
            let length = self.pipe.read_i32().await.ok()?;
            let mut body = vec![0; usize::try_from(length - 4).expect("a length counts itself")];
            self.pipe.read_exact(&mut body).await.ok()?;
            Some((kind, body))
        })
        .await
        .expect("an answer or the end")
    }

    pub async fn until_ready(&mut self) -> Vec<Answer> {
        let mut answers = Vec::new();
        loop {
            let answer = self.next().await.unwrap_or_else(|| panic!("ready, not the end after {answers:?}"));
            let is_ready = answer.0 == b'Z';
            answers.push(answer);
            if is_ready {
                return answers;
            }
        }
    }

    /// Without settings and notices, which may come at any time.
    pub async fn kinds_until_ready(&mut self) -> String {
        let answers = self.until_ready().await;
        answers.iter().map(|(kind, _)| char::from(*kind)).filter(|kind| !matches!(kind, 'S' | 'N')).collect()
    }

    pub async fn until_end(&mut self) -> Vec<Answer> {
        let mut answers = Vec::new();
        while let Some(answer) = self.next().await {
            answers.push(answer);
        }
        let end =
            timeout(TEST_TIMEOUT, &mut self.served).await.expect("the connection ends").expect("it does not panic");
        assert!(!matches!(end, End::Panicked), "{end}");
        answers
    }

    /// Closes the sending side.
    pub async fn hang_up(&mut self) {
        let _ = self.pipe.shutdown().await;
    }
}

pub fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).into_owned()
}

pub fn startup(parameters: &[(&str, &str)]) -> Vec<u8> {
    startup_packet(3 << 16, parameters)
}

pub fn startup_packet(code: u32, parameters: &[(&str, &str)]) -> Vec<u8> {
    let mut body = code.to_be_bytes().to_vec();
    for (name, value) in parameters {
        body.extend(format!("{name}\0{value}\0").as_bytes());
    }
    if !parameters.is_empty() {
        body.push(0);
    }
    [&(body.len() as u32 + 4).to_be_bytes()[..], &body].concat()
}

pub fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

pub fn query(text: &str) -> Vec<u8> {
    message(b'Q', format!("{text}\0").as_bytes())
}

pub fn parse(name: &str, text: &str, oids: &[u32]) -> Vec<u8> {
    let mut body = format!("{name}\0{text}\0").into_bytes();
    body.extend((oids.len() as u16).to_be_bytes());
    body.extend(oids.iter().flat_map(|oid| oid.to_be_bytes()));
    message(b'P', &body)
}

pub fn bind(
    portal: &str,
    statement: &str,
    formats: &[i16],
    parameters: &[Option<&[u8]>],
    result_formats: &[i16],
) -> Vec<u8> {
    let codes = |codes: &[i16]| {
        let mut bytes = (codes.len() as u16).to_be_bytes().to_vec();
        bytes.extend(codes.iter().flat_map(|code| code.to_be_bytes()));
        bytes
    };
    let mut body = format!("{portal}\0{statement}\0").into_bytes();
    body.extend(codes(formats));
    body.extend((parameters.len() as u16).to_be_bytes());
    for parameter in parameters {
        match parameter {
            Some(bytes) => {
                body.extend((bytes.len() as i32).to_be_bytes());
                body.extend(*bytes);
            }
            None => body.extend((-1i32).to_be_bytes()),
        }
    }
    body.extend(codes(result_formats));
    message(b'B', &body)
}

pub fn execute(portal: &str, rows: i32) -> Vec<u8> {
    message(b'E', &[format!("{portal}\0").as_bytes(), &rows.to_be_bytes()].concat())
}
