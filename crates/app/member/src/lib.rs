//! A node as a member of a cluster: joining, the member port, snapshots, changes of members, and the operator's routes.
//!
//! Every server is a member. One that no other node has joined only listens on its member port, and writes nothing about
//! the cluster to its log. `docs/decisions/0028-joining-and-snapshots.md` explains the design.

mod change;
mod cluster;
mod compare_states;
mod join;
mod leader;
mod local_member;
mod member_file;
mod plan;
mod ports;
mod reports;
mod routes;
mod send_rate;
mod snapshot;
mod status;
mod transports;
mod view_copies;

pub use daybook::NODE_FILE;
pub use join::join_token;
pub use local_member::{Ending, LocalMember};
pub use plan::voters_of;
pub use ports::Port;
pub use routes::starting;
pub use status::{ClusterStatus, MemberRole, MemberRow};
