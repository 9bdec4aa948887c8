//! Builds what this member registers with the leader from its settings: its rack, region, labels, role and version.
//!
//! The region and whether a member only serves cannot change after it has joined. So the start fails if the settings
//! contradict what the cluster has recorded.
//!
//! A *serving* member follows the log and answers clients, but has no vote. A *standby* is a member outside the primary
//! region. A switchover or a promotion changes which region is the primary one, and so the roles. `rules_max` is the
//! newest version of the *apply rules*, which define what each command in the log does, that this member accepts.

use daybook_command::{DEFAULT_REGION, MemberId, MemberInfo, MemberProfile, MemberRefusal};
use daybook_handle::ShardHandle;
use daybook_settings::Settings;
use daybook_types::{NodeRole, RulesVersion};

const DEFAULT_STANDBY_REGION: &str = "second";

pub(crate) fn own_info(settings: &Settings, id: MemberId) -> MemberInfo {
    MemberInfo {
        node: id.node,
        incarnation: id.incarnation,
        listeners: None,
        rack: settings.node.rack.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        rules_max: RulesVersion(settings.cluster.rules_max.unwrap_or(u32::MAX)).min(RulesVersion::LATEST),
        profile: own_profile(settings),
    }
}

/// Fails if the leader would refuse to record `info`, so that a member never runs with settings that have no effect.
pub(crate) fn check_profile(settings: &Settings, info: &MemberInfo, main: &ShardHandle) -> anyhow::Result<()> {
    if let Err(refusal @ MemberRefusal::OtherRole { .. }) = main.member_infos().check(info) {
        return Err(refusal.into());
    }
    if !main.is_replicated() && info.profile.is_serving {
        anyhow::bail!(r#"node.role is "serving", but this node is the only voter of its data; remove that setting"#);
    }

    let role = main.own_role();
    if role != settings.node.role {
        let roles = main.member_roles();
        tracing::warn!(
            %role,
            region = info.profile.region,
            primary_region = roles.primary_region(),
            "the region of this member gives it another role than node.role; this is expected after a switchover or a \
             promotion, and otherwise node.region is wrong"
        );
    }
    Ok(())
}

fn own_profile(Settings { node, cluster, .. }: &Settings) -> MemberProfile {
    let region = match &node.region {
        Some(region) => region.0.as_str(),
        None if node.role == NodeRole::Standby => DEFAULT_STANDBY_REGION,
        None => DEFAULT_REGION,
    };
    MemberProfile {
        is_serving: node.role == NodeRole::Serving,
        region: region.to_owned(),
        labels: node.labels.0.clone(),
        prefers_to_lead: node.rack.is_some() && node.rack == cluster.leader_rack,
    }
}
