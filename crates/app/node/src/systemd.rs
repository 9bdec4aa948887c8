//! Reports the state of the server to systemd, for a unit with `Type=notify`; see sd_notify(3).
//!
//! `systemctl restart` returns when the server reports that it is ready, and a script then restarts the next member. So
//! the server reports that only when `/readyz` succeeds. The *ready line*, which the server prints with its addresses,
//! is too early: a member that prints it can still be copying data. A recovery, or the wait for other members, has no
//! time limit. Meanwhile, `systemctl status` shows the reason.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use anyhow::Context;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// systemd ignores a datagram of more than 4 KiB.
const STATUS_CHARS_MAX: usize = 500;

/// Sends notifications. The default sends none.
#[derive(Debug, Default)]
pub struct Notifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
}

impl Notifier {
    /// Uses the socket that `NOTIFY_SOCKET` names, if any. The variable stays set, because a restart in place needs it.
    pub fn from_environment() -> anyhow::Result<Self> {
        let Some(name) = std::env::var_os(SOCKET_VARIABLE).filter(|name| !name.is_empty()) else {
            return Ok(Self::default());
        };

        let open = || -> io::Result<_> {
            let socket = UnixDatagram::unbound()?;
            socket.set_nonblocking(true)?;
            Ok((socket, address_of(&name)?))
        };
        let socket =
            open().with_context(|| format!("can't use {SOCKET_VARIABLE}={}; correct or unset it", name.display()))?;
        Ok(Self { socket: Some(socket) })
    }

    /// Sets the text in `systemctl status`. It is lost if systemd is too busy to receive it.
    pub(crate) fn status(&self, text: &str) {
        let _ = self.send(&status_line(text));
    }

    /// Announces that the process will exit. It must not be called for a restart in place.
    pub(crate) fn stopping(&self) {
        let _ = self.send(&format!("STOPPING=1\n{}", status_line("stopping")));
    }

    /// Reports each change of `problem`, which returns the reason why the server is not ready. Never returns.
    pub async fn report_readiness(&self, problem: impl Fn() -> Option<String>) {
        let mut sent = String::new();
        let mut has_warned = false;

        while self.socket.is_some() {
            let message = match problem() {
                Some(problem) => status_line(&problem),
                None => format!("READY=1\n{}", status_line("ready")),
            };
            if message != sent {
                match self.send(&message) {
                    Ok(()) => sent = message,
                    Err(_) if has_warned => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot notify systemd through {SOCKET_VARIABLE}; retrying");
                        has_warned = true;
                    }
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        std::future::pending().await
    }

    fn send(&self, message: &str) -> io::Result<()> {
        let Some((socket, address)) = &self.socket else { return Ok(()) };
        socket.send_to_addr(message.as_bytes(), address).map(drop)
    }
}

/// A line feed in `text` would begin another assignment.
fn status_line(text: &str) -> String {
    let line: String = text.chars().take_while(|c| *c != '\n').take(STATUS_CHARS_MAX).collect();
    format!("STATUS={line}")
}

/// `name` is an absolute path, or `@` and a name in the abstract namespace of Linux.
fn address_of(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'/', ..] => SocketAddr::from_pathname(name),
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name),
        _ => Err(io::Error::other("it is not the address of a Unix socket")),
    }
}
