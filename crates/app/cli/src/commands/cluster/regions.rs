//! The part of `daybook cluster status` for a cluster with several regions or with labels. It prints the region, the
//! rack and the labels of each member, and how far behind the leader it is in time.

use super::{ClusterStatus, MemberRole, Number, Text, TextTable, cell, print_line};

/// Prints nothing for a cluster without serving members, standbys and labels.
pub(super) fn print_regions(status: &ClusterStatus) -> anyhow::Result<()> {
    let has_roles =
        status.members.iter().any(|member| matches!(member.role, MemberRole::Serving | MemberRole::Standby));
    if !has_roles && status.members.iter().all(|member| member.labels.is_empty()) {
        return Ok(());
    }

    let mut table = TextTable::new(&[Number("NODE"), Text("REGION"), Text("RACK"), Text("LABELS"), Number("BEHIND")]);
    for member in &status.members {
        let primary = if member.region == status.primary_region { " (primary)" } else { "" };
        table.row([
            member.node.to_string(),
            format!("{}{primary}", member.region),
            cell(member.rack.as_ref()),
            cell((!member.labels.is_empty()).then(|| member.labels.join(","))),
            cell(member.lag_seconds.map(|seconds| format!("{seconds:.1} s"))),
        ]);
    }
    print_line("")?;
    table.print()
}
