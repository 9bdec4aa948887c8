//! Record files as the checkpoint and the readers use them.

#![allow(clippy::unwrap_used)] // the bed and the models are tests too

mod damage;
mod fixture;
mod model;
mod power_cut;
mod reconstruct;
mod restore;
mod rewrite;
mod rewrite_power_cut;
