//! End-to-end tests of the binary: a server on a fresh directory, and commands against it.

mod addresses;
mod definitions;
mod demo;
mod dump;
mod follow;
mod groups;
mod harness;
mod installing;
mod load;
mod monitoring;
mod operating;
mod ports;
mod protocols;
mod records;
mod schema_registry;
mod serving;
mod sql;
mod storage;
mod streams;
mod tables;
mod timelines;
mod topics;
