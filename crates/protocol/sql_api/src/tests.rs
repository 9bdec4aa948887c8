//! The door over a pipe, without a socket: hostile bytes, and what every client relies on.

mod harness;
mod hostile;
mod http;
mod protocol;
