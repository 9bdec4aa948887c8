//! Delivery to competing consumers, which acknowledge each record separately.
//!
//! - `delivery`: delivery state shared by all kinds of competing consumers: a sequence of numbers, each delivered to one
//!   holder at a time for a limited time, and finished in any order.
//! - `persistent_subscription`: competing consumers: a group consumes a sequence together, and each item is held by one
//!   consumer at a time.
//! - `share_group`: Kafka's share groups (KIP-932): members consume partitions together, and each record is held by one
//!   member at a time.

pub mod delivery;
pub mod persistent_subscription;
pub mod share_group;
