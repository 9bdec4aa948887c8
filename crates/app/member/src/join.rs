//! The first start of a node that joins: it gets its identity from the leader. It never founds a cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use daybook::Identity;
use daybook_command::MemberInfo;
use daybook_listen::ServerTls;
use daybook_peer::wire::change;
use daybook_peer::{Credentials, Secret};
use daybook_settings::JoinToken;

use crate::change::{ChangeError, RETRY_PAUSE, registration, send};
use crate::member_file::MemberFile;

/// Long enough for machines that are started together, and for an election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The value for `--join`, `SECRET@HOST:PORT`, from the data directory of a running or stopped member.
pub fn join_token(directory: &Path) -> anyhow::Result<String> {
    let remembered = MemberFile::read(directory)?.get();
    let secret = remembered.secret.with_context(|| {
        format!(
            "no server has run in {}; run this on a member, with the --data or --config of its server",
            directory.display()
        )
    })?;
    Ok(format!("{secret}@{}", remembered.address))
}

/// Asks the cluster to admit this node. `info` has no node id or incarnation yet.
pub(crate) async fn join(
    token: &JoinToken,
    file: &MemberFile,
    info: MemberInfo,
    tls: Option<ServerTls>,
) -> anyhow::Result<Identity> {
    let remembered = file.get();
    let incarnation = remembered.joining_as.unwrap_or_else(|| rand::random_range(1..=u32::MAX));
    let addresses: Vec<String> =
        token.addresses.iter().map(ToString::to_string).filter(|address| *address != remembered.address).collect();
    file.update(|file| (file.joining_as, file.joined_at) = (Some(incarnation), addresses.clone()))?;
    let credentials = Credentials { secret: remembered.secret.map(Secret), tls, ..Credentials::default() };
    let request = change::Kind::Join(registration(&MemberInfo { incarnation, ..info }, &remembered.address));
    let deadline = Instant::now() + JOIN_TIMEOUT;
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        match send(&credentials, address, &request).await {
            Ok(joined) => {
                file.update(|file| file.secret = file.secret.take().or(joined.secret))?;
                tracing::info!(node = joined.node, cluster_id = joined.cluster_id, "joined the cluster");
                return Ok(Identity { node_id: joined.node, incarnation, cluster_id: joined.cluster_id });
            }
            Err(ChangeError::Retry(cause)) if Instant::now() >= deadline => {
                bail!(
                    "can't join the cluster: {cause}; check that this is the address after cluster= in the ready line of a running \
                     member, and that both nodes have the same tls.cluster_ca or none"
                )
            }
            Err(ChangeError::Retry(cause)) if attempt < addresses.len() => {
                tracing::warn!(cause, "cannot join the cluster yet; retrying")
            }
            Err(ChangeError::Retry(_)) => {}
            Err(error) => bail!("can't join the cluster: {error}"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    bail!("--join names only this node's own address, {}; name a member that is running", remembered.address)
}
