//! One reader of streams: over HTTP, over gRPC, or through the library.

use anyhow::{Context, ensure};
use daybook::{Direction, EventStore, StreamFrom, StreamName};
use daybook_client::credentials::Credentials;
use daybook_event_api::proto::event_store::client::streams::read_req::{Options, options};
use daybook_event_api::proto::event_store::client::streams::streams_client::StreamsClient;
use daybook_event_api::proto::event_store::client::streams::{ReadReq, read_resp};
use daybook_event_api::proto::event_store::client::{Empty, StreamIdentifier};
use daybook_listen::Stream;
use memchr::memmem;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

pub enum StreamReader {
    Http(HttpReader),
    Grpc(StreamsClient<Channel>),
    Library(EventStore),
}

pub struct HttpReader {
    stream: Stream,
    /// The header lines of every request.
    headers: String,
    response: Vec<u8>,
}

impl StreamReader {
    pub async fn http(credentials: &Credentials, address: &str) -> anyhow::Result<Self> {
        let tcp = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        tcp.set_nodelay(true)?;
        let stream = match credentials.tls()? {
            Some(tls) => tls.connect(address, tcp).await?,
            None => Stream::Plain(tcp),
        };
        let authorization = credentials.authorization()?.map(|value| format!("authorization: {value}\r\n"));
        let headers = format!("host: {address}\r\n{}", authorization.unwrap_or_default());
        Ok(Self::Http(HttpReader { stream, headers, response: Vec::new() }))
    }

    pub async fn grpc(address: &str) -> anyhow::Result<Self> {
        let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await;
        Ok(Self::Grpc(StreamsClient::new(channel.with_context(|| format!("connecting to {address}"))?)))
    }

    /// Reads up to `limit` events of each stream. Only HTTP takes more than one name.
    pub async fn count_events(&mut self, names: &[String], limit: u32) -> anyhow::Result<usize> {
        match self {
            Self::Http(http) => {
                http.send(names, limit).await?;
                // Count in the raw text, because parsing would take processor time from the server.
                Ok(memmem::find_iter(http.receive().await?, b"\"recorded\":").count())
            }
            Self::Grpc(client) => {
                let mut messages = client.read(grpc_request(&names[0], limit)).await?.into_inner();
                let mut events = 0;
                while let Some(message) = messages.message().await? {
                    events += usize::from(matches!(message.content, Some(read_resp::Content::Event(_))));
                }
                Ok(events)
            }
            Self::Library(store) => {
                let name = StreamName::new(&names[0])?;
                Ok(store.read_stream(&name, StreamFrom::Start, Direction::Forwards, limit as usize).await?.events.len())
            }
        }
    }
}

impl HttpReader {
    async fn send(&mut self, names: &[String], limit: u32) -> std::io::Result<()> {
        let headers = &self.headers;
        let request = if let [name] = names {
            format!("GET /streams/{name}?limit={limit} HTTP/1.1\r\n{headers}\r\n")
        } else {
            let streams: Vec<_> = names.iter().map(|name| json!({"stream": name, "limit": limit})).collect();
            let body = json!({"streams": streams}).to_string();
            let content = format!("content-type: application/json\r\ncontent-length: {}", body.len());
            format!("POST /read HTTP/1.1\r\n{headers}{content}\r\n\r\n{body}")
        };
        self.stream.write_all(request.as_bytes()).await?;
        self.stream.flush().await
    }

    /// Returns the body of one response, which must have a content length.
    async fn receive(&mut self) -> anyhow::Result<&[u8]> {
        self.response.clear();
        let body_start = loop {
            self.read_more().await?;
            if let Some(at) = memmem::find(&self.response, b"\r\n\r\n") {
                break at + 4;
            }
        };
        let head = std::str::from_utf8(&self.response[..body_start])?.to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
        let length: usize = length.context("the response has no content-length")?.trim().parse()?;
        while self.response.len() - body_start < length {
            self.read_more().await?;
        }
        let status = head.lines().next().unwrap_or_default();
        let body = &self.response[body_start..];
        ensure!(status.starts_with("http/1.1 200"), "{status}: {}", String::from_utf8_lossy(body));
        Ok(body)
    }

    async fn read_more(&mut self) -> anyhow::Result<()> {
        ensure!(self.stream.read_buf(&mut self.response).await? > 0, "the server closed the connection");
        Ok(())
    }
}

fn grpc_request(name: &str, limit: u32) -> ReadReq {
    let stream = options::StreamOptions {
        stream_identifier: Some(StreamIdentifier { stream_name: name.to_owned().into() }),
        revision_option: Some(options::stream_options::RevisionOption::Start(Empty {})),
    };
    let options = Options {
        stream_option: Some(options::StreamOption::Stream(stream)),
        count_option: Some(options::CountOption::Count(limit.into())),
        filter_option: Some(options::FilterOption::NoFilter(Empty {})),
        uuid_option: Some(options::UuidOption { content: Some(options::uuid_option::Content::Structured(Empty {})) }),
        ..Options::default()
    };
    ReadReq { options: Some(options) }
}
