//! Creates or changes a user in the data directory of a stopped node, for `daybook user … --data`.
//!
//! That is the way back in if the only administrator has lost the password. It opens the engine without listeners, and
//! writes the ordinary command to the log. This is refused for a member of a cluster, whose log must not be changed
//! alone.

use anyhow::{anyhow, ensure};
use daybook::{Daybook, OpenError};
use daybook_auth::{Access, PutUser};
use daybook_settings::Settings;

use crate::access_at_startup;
use crate::engine_options::engine_options;

/// Creates or changes a user in the data directory of a stopped node. Fails for a member of a cluster, whose log must not
/// be changed alone.
pub async fn put_user_offline(settings: &Settings, put: PutUser) -> anyhow::Result<()> {
    let data = &settings.data;
    let in_cluster = || {
        anyhow!("{} is for a member of a cluster; omit --data to send the change to a running member", data.display())
    };
    crate::follow_bucket::refuse_follower(data)?;
    ensure!(settings.cluster.join.is_none(), in_cluster());
    ensure!(put.must_exist != Some(true) || data.exists(), "{} does not exist; check --data", data.display());
    let engine = match Daybook::open_with(data, engine_options(settings)).await {
        Err(OpenError::ClusterMember { .. }) => return Err(in_cluster()),
        opened => opened?,
    };
    let access = Access::new(engine.shards().of_metadata().clone(), access_at_startup::options(settings)?);
    let changed = access.internal().put_user(put).await;
    access.run(async {}).await;
    engine.close().await;
    Ok(changed?)
}
