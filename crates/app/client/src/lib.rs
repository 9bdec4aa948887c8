//! What the programs `daybook` and `daybook-bench` share as clients of a server.
//!
//! [`session::Session`] has the flags that select a server and sign in to it, and opens the connections. The other modules
//! parse values and print results, so that both programs accept and show them in the same way.
//!
//! Files:
//! - Which server a command acts on, and as which user: `addresses`, `profiles` and `credentials`.
//! - Connections: `session`, `http` and `sql`. `leaders` waits until a new topic takes writes.
//! - Arguments: `values` and `positions`.
//! - Printing: `output`, `progress`, and `error_advice` for errors.

pub mod addresses;
pub mod credentials;
pub mod error_advice;
pub mod http;
pub mod leaders;
pub mod output;
pub mod positions;
pub mod profiles;
pub mod progress;
pub mod session;
pub mod sql;
pub mod values;
