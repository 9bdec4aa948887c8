//! The part of `daybook cluster status` that shows where views and other SQL definitions run.
//!
//! A user can *place* a definition on the members that have a certain label. The table lists each such definition with
//! those members and its state on them.

use super::{ClusterStatus, Number, Text, TextTable, cell, print_line};

/// Prints one line for the members that have a definition in the same state and for the same reason.
pub(super) fn print_placements(status: &ClusterStatus) -> anyhow::Result<()> {
    let Some(rows) = status.placements.as_ref().filter(|rows| !rows.is_empty()) else { return Ok(()) };

    let mut table = TextTable::new(&[
        Text("NAME"),
        Text("KIND"),
        Text("MEMBERS"),
        Text("NODES"),
        Text("STATE"),
        Number("BEHIND"),
        Text("REASON"),
    ]);
    for alike in
        rows.chunk_by(|a, b| (&a.name, &a.kind, &a.state, &a.reason) == (&b.name, &b.kind, &b.state, &b.reason))
    {
        let first = &alike[0];
        let lag_seconds = alike.iter().filter_map(|row| row.lag_seconds).reduce(f64::max);
        table.row([
            first.name.clone(),
            first.kind.clone(),
            cell(first.members.as_ref()),
            Vec::from_iter(alike.iter().map(|row| row.node.to_string())).join(","),
            first.state.clone(),
            cell(lag_seconds.map(|seconds| format!("{seconds:.1} s"))),
            cell(first.reason.as_ref()),
        ]);
    }
    print_line("")?;
    table.print()
}
