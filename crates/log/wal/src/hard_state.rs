//! Stores Raft's *hard state*: the current term, and the candidate for which this member has voted. A member that
//! forgot it could vote twice in one term. It is a small file next to the segments, and is replaced atomically by a
//! rename. On a full disk it is overwritten in place, because a leader must store a new term to give up its role.
//!
//! Layout: magic (8 bytes), format version (u32), length (u32), CRC32C of all other bytes (u32), the caller's bytes.
//! See `docs/formats/wal.md`.

use std::io::IoSlice;
use std::path::Path;

use bytes::Bytes;
use daybook_world::{Disk, DiskError, DiskFile};

use crate::directory::{HARD_STATE, HARD_STATE_NEW};
use crate::error::{Damage, DamageReason, OpenError};
use crate::format::{FORMAT_VERSION, u32_at};

const MAGIC: [u8; 8] = *b"daybkHST";
const HEADER_BYTES: usize = 20;
/// Hard states are a few dozen bytes; more is a mistake.
pub const HARD_STATE_BYTES_MAX: usize = 64 * 1024;

/// Durable on return. A crash at any moment leaves the old or the new one, whole. Only on a full disk can it leave a
/// damaged one, which the witness replaces by the old one.
pub(crate) fn save(disk: &dyn Disk, dir: &Path, content: &[u8]) -> Result<(), DiskError> {
    assert!(content.len() <= HARD_STATE_BYTES_MAX, "a hard state of {} bytes", content.len());
    let new = dir.join(HARD_STATE_NEW);
    let path = dir.join(HARD_STATE);
    let bytes = encode(content);
    match disk.create(&new).and_then(|file| write(&*file, &bytes)) {
        Ok(()) => disk.rename(&new, &path).and_then(|()| disk.sync_dir(dir)),
        Err(error) if error.is_full() && disk.exists(&path)? => {
            let file = disk.open(&path)?;
            file.set_len(bytes.len() as u64)?;
            write(&*file, &bytes)
        }
        Err(error) => Err(error),
    }
}

fn write(file: &dyn DiskFile, bytes: &[u8]) -> Result<(), DiskError> {
    file.write_all_at(&[IoSlice::new(bytes)], 0)?;
    file.sync_data()
}

pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Bytes>, OpenError> {
    let path = dir.join(HARD_STATE);
    let file = match disk.open(&path) {
        Ok(file) => file,
        Err(error) if error.is_missing() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let mut bytes = vec![0; HEADER_BYTES + HARD_STATE_BYTES_MAX + 1];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    match decode(&bytes) {
        Some((FORMAT_VERSION, content)) => Ok(Some(Bytes::copy_from_slice(content))),
        Some((version, _)) => Err(OpenError::Version { file: path, version, known: FORMAT_VERSION }),
        None => Err(Damage::new(&path, 0, None, DamageReason::Checksum).into()),
    }
}

fn encode(content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + content.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&(content.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&checksum(&bytes, content).to_le_bytes());
    bytes.extend_from_slice(content);
    bytes
}

/// Version and content, if the bytes are intact.
fn decode(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (header, content) = bytes.split_at_checked(HEADER_BYTES)?;
    let whole = header[..8] == MAGIC
        && u32_at(header, 12) as usize == content.len()
        && u32_at(header, 16) == checksum(&header[..16], content);
    whole.then(|| (u32_at(header, 8), content))
}

fn checksum(header: &[u8], content: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(header);
    digest.update(content);
    crate::format::finish(&digest)
}
