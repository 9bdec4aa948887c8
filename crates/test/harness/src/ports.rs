//! Ports that stay free while a server restarts.

use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::ops::Range;

/// Below the ephemeral ports of Linux and macOS, so the system gives none of them to another socket.
const PORTS: Range<u16> = 20_000..32_768;

/// The loopback address of a [`reserved_port`].
pub(crate) fn reserved_address() -> String {
    format!("{}:{}", Ipv4Addr::LOCALHOST, reserved_port())
}

/// A loopback port that no other test gets until this process ends.
///
/// The lock is a UDP socket with the same port. It excludes other test processes, but not a TCP listener.
pub fn reserved_port() -> u16 {
    let reserved = PORTS.into_iter().find_map(|port| {
        let address = (Ipv4Addr::LOCALHOST, port);
        let lock = UdpSocket::bind(address).ok()?;
        TcpStream::connect(address).is_err().then_some((port, lock))
    });
    let (port, lock) = reserved.expect("one of the loopback ports 20000 to 32767 is free");
    std::mem::forget(lock);
    port
}
