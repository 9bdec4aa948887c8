//! The replicated state, and the code that applies commands to it. It uses no clock, network or random numbers.
//!
//! The design is in `docs/design/log.md` and `docs/design/data-shards.md`.
//!
//! Each kind of state is one module. These modules do not use each other; only `apply` combines them.
//!
//! - `access`: users, roles, API tokens and access rules.
//! - `apply`: applies committed entries in order, and takes and restores checkpoints. Start reading here.
//! - `consumer_group`: committed offsets and membership of consumer groups, and the configs of groups of any type.
//! - `definition`: SQL definitions, each stored as the statement that created it.
//! - `event_stream`: the index of the streams, the locations of their events, the global event order, and the events
//!   of each type and tag.
//! - `partition`: the end of a partition, what its producers sent last, and the batches no segment file holds yet.
//! - `subject`: the schemas of the registry by id, and subjects with their versions and settings.
//! - `transaction`: transactional ids, each with its producer and open transaction.

pub mod access;
pub mod apply;
pub mod consumer_group;
pub mod definition;
pub mod event_stream;
pub mod partition;
pub mod subject;
pub mod transaction;
