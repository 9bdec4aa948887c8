//! The connection between the *node*, which is the main server process, and its child process that runs SQL.
//!
//! A slow request must not delay the others, so each concurrent one gets its own *channel*, which is a pair of sockets.
//! The link itself carries only the file descriptors of new channels (`SCM_RIGHTS` in unix(7)). The other process
//! serves each channel on a thread of its own, and unused channels are kept for later requests.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use daybook_world::platform;
use parking_lot::Mutex;
use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ipc::{AsyncStream, Call, Channel, Stream};

/// Each unused channel keeps a thread in the other process.
const IDLE_CHANNELS_MAX: usize = 64;
/// A call closes the channels that have been unused for this long, so that the threads of a burst end and free their memory.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a send waits for a process that does not accept its channels.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// One end of the connection. All methods block, unless they are async.
#[derive(Debug)]
pub struct Link {
    socket: UnixStream,
    /// The unused channels, each with the time of its last use, oldest first.
    idle: Mutex<Vec<(Channel, Instant)>>,
}

impl From<OwnedFd> for Link {
    fn from(socket: OwnedFd) -> Self {
        Self { socket: socket.into(), idle: Mutex::default() }
    }
}

impl Link {
    /// This process's end, and the descriptor of the other end. This end does not wait long for a stopped process.
    pub fn pair() -> io::Result<(Self, OwnedFd)> {
        let (near, far) = UnixStream::pair()?;
        near.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok((OwnedFd::from(near).into(), far.into()))
    }

    /// Sends a request on an unused channel, and waits for its answer. A `Call<R, A>` is a request `R` with the type
    /// `A` of its answer.
    pub fn call<R: Serialize, A: DeserializeOwned>(&self, call: Call<R, A>) -> io::Result<A> {
        let reused = self.idle.lock().pop().map(|(channel, _)| channel);
        let mut channel = reused.map_or_else(|| self.open_channel(), Ok)?;
        channel.send(&call.request)?;
        let answer = channel.receive()?;

        let mut idle = self.idle.lock();
        let now = Instant::now();
        let expired = idle.partition_point(|(_, used)| now - *used > IDLE_TIME_MAX);
        idle.drain(..expired);
        if idle.len() < IDLE_CHANNELS_MAX {
            idle.push((channel, now));
        }
        Ok(answer)
    }

    /// Sends a request on a new channel, without waiting for an answer.
    pub fn open<R: Serialize, A, N>(&self, call: Call<R, A, N>) -> io::Result<Stream<N, A>> {
        let mut channel = self.open_channel()?;
        channel.send(&call.request)?;
        Ok(channel.into_stream())
    }

    /// Like [`Self::open`]. If the other process does not read the request, no thread waits for it.
    pub async fn open_async<R: Serialize, A, N>(self: Arc<Self>, call: Call<R, A, N>) -> io::Result<AsyncStream<N, A>> {
        let channel = tokio::task::spawn_blocking(move || self.open_channel()).await??;
        let mut stream = channel.into_stream::<N, A>().into_async()?;
        stream.send_any(&call.request).await?;
        Ok(stream)
    }

    /// Passes each request to `answer`, on one thread for each channel. When the other side closes the link, calls
    /// `closed` and waits for these threads. After an error, a channel is closed, which the other side reports.
    /// `answer` returns the channel if it can carry further requests.
    pub fn serve<R: DeserializeOwned>(
        &self,
        thread_name: &str,
        answer: impl Fn(R, Channel) -> io::Result<Option<Channel>> + Send + Sync + 'static,
        closed: impl FnOnce(),
    ) {
        let answer = Arc::new(answer);
        let mut threads: Vec<JoinHandle<_>> = Vec::new();
        loop {
            let channel = match self.accept() {
                Ok(channel) => channel,
                Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => continue,
                Err(_) => break,
            };

            let answer = Arc::clone(&answer);
            let answer_all = move || {
                let mut open = Some(channel);
                while let Some(mut channel) = open {
                    let request: R = channel.receive()?;
                    open = answer(request, channel)?;
                }
                io::Result::Ok(())
            };
            threads.extract_if(.., |thread| thread.is_finished()).for_each(|thread| drop(thread.join()));
            threads.extend(thread::Builder::new().name(thread_name.to_owned()).spawn(answer_all));
        }

        closed();
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }

    /// Gives the other process a value that it needs before it can serve requests.
    pub fn send_value(&self, value: &impl Serialize) -> io::Result<()> {
        self.open_channel()?.send(value)
    }

    pub fn receive_value<V: DeserializeOwned>(&self) -> io::Result<V> {
        self.accept()?.receive()
    }

    /// Gives the other process a copy of a descriptor.
    pub fn send_descriptor(&self, descriptor: impl AsFd) -> io::Result<()> {
        let descriptors = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));

        retry_on_intr(|| sendmsg(&self.socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()))?;
        Ok(())
    }

    /// Fails with `UnexpectedEof` if the link is closed, and with `QuotaExceeded` if this process has too many open files.
    pub fn receive_descriptor(&self) -> io::Result<OwnedFd> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = platform().close_on_exec_flags();
        let receive = || recvmsg(&self.socket, &mut [IoSliceMut::new(&mut [0])], &mut control, flags);
        if retry_on_intr(receive)?.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let descriptor = descriptor.ok_or(io::ErrorKind::QuotaExceeded)?;
        if flags.is_empty() {
            fcntl_setfd(&descriptor, FdFlags::CLOEXEC)?;
        }
        Ok(descriptor)
    }

    fn open_channel(&self) -> io::Result<Channel> {
        let (near, far) = UnixStream::pair()?;
        self.send_descriptor(far)?;
        Ok(Channel::new(near))
    }

    fn accept(&self) -> io::Result<Channel> {
        self.receive_descriptor().map(|socket| Channel::new(socket.into()))
    }
}
