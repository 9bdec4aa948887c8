//! Tests of the protocol over a pipe: malformed input and behavior that clients rely on.

mod harness;
mod hostile;
mod http;
mod protocol;
mod sign_in;
