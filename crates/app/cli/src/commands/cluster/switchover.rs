//! `daybook cluster switchover` moves a cluster to its standby region without losing a write.
//!
//! Both regions must be running. The *standbys*, which have received the log without voting, exchange their roles with
//! the voters. The servers do the work, and the command only requests it and prints the progress.
//!
//! A *shard* is one Raft group: shard 0, which all members have, or a data shard with the records of some partitions.
//! Each changes its voters separately. An *abandoned* shard was given up by an operator, and never has a leader.

use std::cell::Cell;
use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use clap::Args;
use daybook_client::http::Client;
use daybook_client::session::Session;
use daybook_node::member::{ClusterStatus, MemberRole};
use serde_json::{Value, json};

use super::shards::{down_text, nodes, wait};

#[derive(Debug, Args)]
pub(super) struct SwitchoverArguments {
    /// The region that takes over. By default, that of the standbys. Name it in scripts, so that a repetition does not switch back.
    region: Option<String>,
    /// Continue although the region has fewer than three standbys. Writes then stop if its one voter fails.
    #[arg(long)]
    accept_one_voter: bool,
    /// Return when the switchover has begun.
    #[arg(long)]
    no_wait: bool,
}

pub(super) fn run(session: &Session, arguments: SwitchoverArguments) -> anyhow::Result<(String, Value)> {
    let client = Client::new(session)?;
    let before: ClusterStatus = client.get("/cluster")?;
    let region = arguments.region.map_or_else(|| default_region(&before), Ok)?;

    let body = json!({ "region": region, "accept_one_voter": arguments.accept_one_voter });
    client.post::<Value>("/cluster/switchover", &body.to_string())?;
    let document = json!({ "primary_region": region });
    if arguments.no_wait {
        return Ok((format!("the switchover to region {region} has begun; see `daybook cluster status`"), document));
    }

    // The member that answers may not have applied the request yet, and then still shows the former region.
    let applied_by = Cell::new(None);
    wait(session, &before, |status| {
        let primary = &status.primary_region;
        if *primary == region {
            applied_by.set(Some(status.node));
            return Ok(remaining(status));
        }

        let is_current = status.members.iter().any(|member| member.node == status.node && member.lag == Some(0));
        let was_undone = applied_by.get() == Some(status.node) && is_current && status.leader.is_some();
        ensure!(!was_undone, "another command has made {primary} the primary region");
        Ok(Some(format!("node {} still shows {primary} as the primary region", status.node)))
    })?;
    Ok((format!("region {region} has the voters and leaders of all shards"), document))
}

/// Describes the switchover that is in progress, if there is one.
pub(super) fn progress_text(status: &ClusterStatus) -> Option<String> {
    let region = &status.primary_region;
    let mut text = match status.switching_shards[..] {
        [] => return None,
        [shard] => format!("a switchover is moving shard {shard} to region {region}"),
        _ => format!("a switchover is moving the shards {} to region {region}", nodes(&status.switching_shards)),
    };

    for member in status.members.iter().filter(|member| member.region == *region && member.role != MemberRole::Serving)
    {
        if let Some(problem) = &member.problem {
            text += &format!("; node {}: {problem}", member.node);
        }
    }
    Some(text)
}

/// The target of the switchover that is in progress, or else the only region with standbys.
fn default_region(status: &ClusterStatus) -> anyhow::Result<String> {
    if !status.switching_shards.is_empty() {
        return Ok(status.primary_region.clone());
    }

    let standbys = status.members.iter().filter(|member| member.role == MemberRole::Standby);
    let regions: BTreeSet<_> = standbys.map(|member| member.region.as_str()).collect();
    match &Vec::from_iter(regions)[..] {
        [] => bail!("the cluster has no standbys; let members with node.role = \"standby\" join it first"),
        [region] => Ok((*region).to_owned()),
        regions => bail!("the regions {} have standbys; name the one that takes over", regions.join(", ")),
    }
}

/// What the switchover still has to do, or `None` when it is done.
fn remaining(status: &ClusterStatus) -> Option<String> {
    let is_electing = status.leader.is_none() || status.changing;
    let has_down_shard = status.shards.iter().any(|shard| !shard.abandoned && shard.leader.is_none());
    progress_text(status)
        .or_else(|| is_electing.then(|| "waiting for the leader of shard 0".to_owned()))
        .or_else(|| has_down_shard.then(|| down_text(status)))
}
