mod appends;
mod erasure;
mod faults;
mod harness;
mod memory_target;
mod resume;
mod topics;
mod upserts;
