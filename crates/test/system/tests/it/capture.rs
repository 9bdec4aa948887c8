//! End-to-end source tests: captured tables equal PostgreSQL's, whichever process is killed.

mod alterations;
mod comparisons;
mod completeness;
mod connections;
mod delivery;
mod differences;
mod failovers;
mod harness;
mod inheritance;
mod kills;
mod own_writes;
mod refusals;
mod removal;
mod renames;
mod sink_tables;
mod statements;
mod stopped_tables;
mod values;
mod verification;
mod withholding;
mod writers;
