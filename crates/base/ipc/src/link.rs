//! The socket between two processes. It carries only file descriptors (`SCM_RIGHTS` in unix(7)).

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Channel;

/// Each unused channel keeps a thread in the other process.
const IDLE_CHANNELS_MAX: usize = 64;
/// How long a send waits for a process that does not accept its channels.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// One end of the connection. All methods block.
#[derive(Debug)]
pub struct Link {
    socket: UnixStream,
    idle: Mutex<Vec<Channel>>,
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

    /// Opens a channel, which the other side gets from [`Self::accept`] or [`Self::serve`].
    pub fn open(&self) -> io::Result<Channel> {
        let (near, far) = UnixStream::pair()?;
        self.send_descriptor(far)?;
        Ok(Channel::new(near))
    }

    /// Sends a request on an unused channel, and waits for its answer.
    pub fn call<A: DeserializeOwned>(&self, request: &impl Serialize) -> io::Result<A> {
        let reused = self.idle.lock().pop();
        let mut channel = reused.map_or_else(|| self.open(), Ok)?;
        let answer = channel.call(request)?;

        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CHANNELS_MAX {
            idle.push(channel);
        }
        Ok(answer)
    }

    pub fn accept(&self) -> io::Result<Channel> {
        self.receive_descriptor().map(|socket| Channel::new(socket.into()))
    }

    /// Runs `handle` on one thread for each channel. When the other side closes the link, calls `closed` and waits for
    /// these threads. After an error, a channel is closed, which the other side reports.
    pub fn serve(
        &self,
        thread_name: &str,
        handle: impl Fn(Channel) -> io::Result<()> + Send + Sync + 'static,
        closed: impl FnOnce(),
    ) {
        let handle = Arc::new(handle);
        let mut threads: Vec<JoinHandle<_>> = Vec::new();
        loop {
            let channel = match self.accept() {
                Ok(channel) => channel,
                Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => continue,
                Err(_) => break,
            };

            let handle = Arc::clone(&handle);
            threads.extract_if(.., |thread| thread.is_finished()).for_each(|thread| drop(thread.join()));
            threads.extend(thread::Builder::new().name(thread_name.to_owned()).spawn(move || handle(channel)));
        }

        closed();
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }

    /// Gives the other process a copy of a descriptor.
    pub fn send_descriptor(&self, descriptor: impl AsFd) -> io::Result<()> {
        let descriptors = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));

        retry_on_intr(|| sendmsg(&self.socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Fails with `UnexpectedEof` if the link is closed, and with `QuotaExceeded` if this process has too many open files.
    pub fn receive_descriptor(&self) -> io::Result<OwnedFd> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let receive = || recvmsg(&self.socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC);
        if retry_on_intr(receive)?.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        descriptor.ok_or_else(|| io::ErrorKind::QuotaExceeded.into())
    }
}
