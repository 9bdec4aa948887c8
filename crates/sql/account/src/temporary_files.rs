//! Temporary files for rows that exceed the memory of a statement or a source, for example in a large sort.
//!
//! A file has no name, so the system removes it when its user or its process ends. It is encrypted with a key that is only
//! in memory. So its rows are never readable on the disk, and an erasure need not wait for it.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::cipher::{AES_128, AES_128_KEY_LEN, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::error::Unspecified;
use bytes::Bytes;

const CIPHER_BLOCK_BYTES: u64 = 16;
/// The free space is checked whenever the files have grown by this much.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;

/// Creates files that share one limit. Clones share it too.
#[derive(Clone, Debug, Default)]
pub struct TemporaryFiles {
    directory: PathBuf,
    total_bytes: Arc<AtomicU64>,
}

/// An encrypted file for intermediate results. It has one writer, and can be read while it grows.
pub struct TemporaryFile {
    file: File,
    key: EncryptingKey,
    bytes: AtomicU64,
    total_bytes: Arc<AtomicU64>,
}

impl TemporaryFiles {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, total_bytes: Arc::default() }
    }

    pub fn create(&self) -> io::Result<TemporaryFile> {
        let file = tempfile::tempfile_in(&self.directory)?;
        let key = random_key().map_err(cipher_failed)?;
        Ok(TemporaryFile { file, key, bytes: AtomicU64::new(0), total_bytes: Arc::clone(&self.total_bytes) })
    }
}

impl TemporaryFile {
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let end = self.bytes.load(Ordering::Acquire);
        let length = bytes.len() as u64;
        let total = self.total_bytes.load(Ordering::Relaxed) + length;
        if total % UNCHECKED_BYTES_MAX < length {
            let disk = rustix::fs::fstatvfs(&self.file)?;
            check_space(total, disk.f_bavail.saturating_mul(disk.f_frsize))?;
        }

        let encrypted = self.with_cipher(end, bytes.len(), |buffer| {
            buffer.copy_from_slice(bytes);
            Ok(())
        })?;
        self.file.write_all_at(&encrypted, end)?;
        self.total_bytes.fetch_add(length, Ordering::Relaxed);
        self.bytes.fetch_add(length, Ordering::Release);
        Ok(())
    }

    pub fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.with_cipher(offset, length, |buffer| self.file.read_exact_at(buffer, offset))
    }

    /// Encrypts or decrypts the bytes at `offset`, which `fill` supplies. In counter mode, both are the same operation.
    fn with_cipher(
        &self,
        offset: u64,
        length: usize,
        fill: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<Bytes> {
        let block = u128::from(offset / CIPHER_BLOCK_BYTES);
        let skipped = (offset % CIPHER_BLOCK_BYTES) as usize;
        let mut buffer = vec![0; skipped + length];
        fill(&mut buffer[skipped..])?;

        let counter = EncryptionContext::Iv128(block.to_be_bytes().into());
        self.key.less_safe_encrypt(&mut buffer, counter).map_err(cipher_failed)?;
        Ok(Bytes::from(buffer).slice(skipped..))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

/// The log is on the same disk, so the files may take only half of the space that would be free without them.
fn check_space(total_bytes: u64, free_bytes: u64) -> io::Result<()> {
    if total_bytes <= free_bytes {
        return Ok(());
    }
    let message = format!("the temporary files have {total_bytes} bytes, which is half of the free space");
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

fn random_key() -> Result<EncryptingKey, Unspecified> {
    let mut key = [0; AES_128_KEY_LEN];
    aws_lc_rs::rand::fill(&mut key)?;
    EncryptingKey::ctr(UnboundCipherKey::new(&AES_128, &key)?)
}

fn cipher_failed(_: Unspecified) -> io::Error {
    io::Error::other("cannot encrypt a temporary file")
}
