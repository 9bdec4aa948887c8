//! The replicated state, and the code that applies commands to it. It uses no clock, network or random numbers.
//!
//! Each kind of state is one module. These modules do not use each other; only `apply` combines them.
//!
//! - `access`: users, roles, API tokens and access rules.
//! - `apply`: apply: committed entries change the state in order, and nothing else changes it.
//! - `consumer_group`: committed offsets and membership of consumer groups, and the configs of groups of any type.
//! - `definition`: SQL definitions, each stored as the statement that created it.
//! - `event_stream`: the stream index: the streams, the locations of their events, the global event order, and the events
//!   of each type and tag.
//! - `partition`: one partition: its end, what its producers sent last, and the batches no segment file holds yet.
//! - `subject`: the state of the schema registry: schemas by id, and subjects with their versions and settings.
//! - `transaction`: transactional ids, each with its producer and open transaction.

pub mod access;
pub mod apply;
pub mod consumer_group;
pub mod definition;
pub mod event_stream;
pub mod partition;
pub mod subject;
pub mod transaction;
