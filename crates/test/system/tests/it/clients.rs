//! The server as librdkafka sees it.
//!
//! One module per subject. Most tests share a server and use their own topics and groups. Tests that stop, limit or
//! misconfigure a server start their own. `DAYBOOK_TEST_BOOTSTRAP=HOST:PORT` runs the suite against another broker to
//! validate the tests themselves; tests of the Daybook process are then skipped.

mod auto_creation;
mod broker;
mod cleaning;
mod codecs;
mod commits;
mod contention;
mod data_directory;
mod disk_full;
mod group_rebalance;
mod idempotence;
mod invalid_requests;
mod many_topics;
mod positions;
mod process;
mod proxy;
mod raw;
mod reading;
mod records;
mod restart;
mod sizes;
mod static_members;
mod timestamps;
mod topics;
mod vanished_member;
mod writing;
