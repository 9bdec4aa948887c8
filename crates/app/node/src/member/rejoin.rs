//! Empties the directory of a removed member, so that the node can join again.
//!
//! Kubernetes keeps the volume of a pod when a StatefulSet shrinks, and gives it to the next pod with that name. That
//! pod must join. But Kubernetes also restarts a member that has just exited after its removal, and that one must not
//! join. `cluster.rejoin_id` tells the two apart: the directory is emptied only if that setting differs from its value
//! when the node last worked as a member. The *member file* (`member.toml`, read as `Remembered`) stores that value.
//!
//! Invariants:
//! - files are deleted only after a running member of the same cluster has confirmed the removal;
//! - the member file is reset last, so that the next start completes an interrupted deletion.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::{Context, ensure};
use daybook::{DataDir, DataDirLock, LOCK_FILE, MEMBER_FILE, NODE_FILE, SECRET_KEYS_FILE, SHARD};
use daybook_cluster_api::peer::{Network, PeerError};
use daybook_membership::{MemberFile, Remembered};
use daybook_settings::Settings;
use daybook_shard::Storage;
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};

use crate::member::open_directory::join_addresses;
use crate::member::stopped_member::credentials_of;
use crate::member::transports::Transports;

/// Does nothing unless the node was removed, and `cluster.rejoin_id` has changed since it last worked as a member.
pub(crate) async fn empty_if_removed(settings: &Settings) -> anyhow::Result<()> {
    let id = &settings.cluster.rejoin_id;
    let is_due = |known: Remembered| known.removed && id.is_some() && *id != known.rejoin_id;
    // The ordinary start reports a file that cannot be read.
    if !MemberFile::read(&settings.data, MEMBER_FILE).is_ok_and(|file| is_due(file.get())) {
        return Ok(());
    }

    let path = settings.data.clone();
    let lock = spawn_blocking(move || DataDirLock::acquire(&path)).await??;
    let file = MemberFile::read(&settings.data, MEMBER_FILE)?;
    let reset = || file.update(|file| *file = Remembered { in_cluster: true, ..Remembered::default() });
    if lock.is_new() {
        return Ok(reset()?);
    }

    let data = lock.open(settings.node.id)?;
    let shown = settings.data.display();
    check_is_unneeded(settings, &data, &file.get())
        .await
        .with_context(|| format!("the node in {shown} was removed from its cluster, but cannot join again"))?;

    tracing::warn!(node = data.node_id, "this node was removed; deleting its data to join again");
    let path = settings.data.clone();
    spawn_blocking(move || delete_data(&path)).await?.with_context(|| format!("can't empty {shown}"))?;
    Ok(reset()?)
}

async fn check_is_unneeded(settings: &Settings, data: &DataDir, known: &Remembered) -> anyhow::Result<()> {
    ensure!(
        crate::lost_writes::files(&data.path)?.is_empty(),
        "it has writes that a promotion has lost; examine them with `daybook cluster lost-writes`, and then use --delete"
    );
    let wal = Storage::wal_dir(&data.path.join(Storage::shard_dir(SHARD)));
    ensure!(!wal.is_symlink(), "{} is a link; empty its target and the data directory yourself", wal.display());

    let mut tasks = JoinSet::new();
    let transport = Transports::load(settings, &mut tasks)?.members;
    let network = Network::new(credentials_of(settings, data, known, &transport), SHARD, Handle::current());
    let addresses = join_addresses(settings);
    let answers = join_all(addresses.iter().map(|address| network.identify(address))).await;
    ensure!(
        answers.iter().any(|answer| matches!(answer, Err(PeerError::Removed))),
        "no member in cluster.join confirms the removal, so this may be the last copy of the data; start the other \
         members, or empty the directory yourself"
    );
    Ok(())
}

/// Deletes the identity after the data, because a directory with data and without an identity is refused.
fn delete_data(directory: &Path) -> io::Result<()> {
    let kept = [LOCK_FILE, MEMBER_FILE, SECRET_KEYS_FILE, "lost+found"];
    let is_kept = |name: &str| kept.iter().any(|prefix| name.starts_with(prefix));

    delete_where(directory, |name| !is_kept(name) && !name.starts_with(NODE_FILE))?;
    delete_where(directory, |name| name.starts_with(NODE_FILE))
}

fn delete_where(directory: &Path, is_deleted: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !is_deleted(&entry.file_name().to_string_lossy()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(directory)?.sync_all()
}
