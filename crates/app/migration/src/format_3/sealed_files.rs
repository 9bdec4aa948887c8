//! Converts the small files of format 3 that are *sealed*: they begin with a version, and end with a checksum. Their
//! fields are the same in the current format.
//!
//! These are the lists of the chunks that stand for uploaded segments, the member's proof that it owns its objects in
//! the bucket, and the writes that promotions have lost.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_shard::snapshot::seal;
use daybook_types::codec::{Reader, Writer};
use xxhash_rust::xxh3::xxh3_128;

use crate::staging::Staging;
use crate::{Context, MigrationError, Progress, paths_below};

const OLD_VERSION: u8 = 1;
const LOST_WRITES_DIR: &str = "lost-writes";

/// `shard_dirs` are relative to `data`. A damaged file stays as it is, so the server reports and repairs it as usual.
pub(super) fn convert<'a>(
    data: &Path,
    shard_dirs: impl Iterator<Item = &'a Path>,
    staging: &mut Staging,
    progress: &mut Progress,
) -> Result<(), MigrationError> {
    let mut dirs = vec![PathBuf::from(LOST_WRITES_DIR)];
    dirs.extend(shard_dirs.flat_map(|shard| [shard.join("partitions"), shard.join("tier")]));

    for dir in dirs {
        for path in paths_below(&data.join(dir))? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let convert: fn(Bytes) -> Option<Bytes> = match name {
                "ownership" | "ownership.copy" => resealed,
                _ if name.ends_with(".chunks") => resealed,
                _ if name.ends_with(".writes") => resealed_frames,
                _ => continue,
            };

            let content = fs::read(&path).context(|| format!("read {}", path.display()))?;
            if let Some(converted) = convert(content.into()) {
                staging.replace_file(path.strip_prefix(data).expect("it is below the data directory"), &converted)?;
            }
            progress.advance(1);
        }
    }
    Ok(())
}

/// `None` if the value is damaged.
fn resealed(sealed: Bytes) -> Option<Bytes> {
    let (body, checksum) = sealed.split_last_chunk()?;
    let fields = body.strip_prefix(&[OLD_VERSION])?;
    (xxh3_128(body) == u128::from_be_bytes(*checksum)).then(|| seal(|out| out.raw(fields)))
}

/// For a file of sealed values, each after its length.
fn resealed_frames(file: Bytes) -> Option<Bytes> {
    let mut out = Writer::default();
    for frame in Reader::new(file).list_to_end(Reader::slice).ok()? {
        out.bytes(&resealed(frame)?);
    }
    Some(out.into_bytes())
}
