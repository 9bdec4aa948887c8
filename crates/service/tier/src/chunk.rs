//! A *chunk* is one object in the bucket, with a piece of a segment file or of a restore point.
//!
//! Its name has the hash of its content, so members that have the same records can share it, and a download can be
//! verified. A *chunk list* is a small local file that names the chunks of an uploaded file, and can take its place.
//! This file has the names of chunks and the encoding of such lists.

use std::path::Path;
use std::{fs, io};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, Bytes};
use daybook_bucket::{Bucket, BucketError};
use daybook_shard::snapshot::{seal, unseal};
use daybook_types::codec::Codec;

pub(crate) const CHUNKS_DIR: &str = "chunks";

/// Identifies bytes. The hash is cryptographic, because clients choose the bytes and equal content is stored once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub(crate) struct Content {
    pub hash: u128,
    pub bytes: u32,
}

/// One object. Content that is uploaded again after a deletion gets another name, so a delayed deletion cannot affect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub(crate) struct Chunk {
    pub content: Content,
    /// The member that uploaded it, and the number of its last *reference list* at that time. Such a list names the
    /// chunks that a member uses. A new chunk is not deleted before that member has published a later list.
    pub node: u32,
    pub sequence: u64,
}

impl Content {
    pub fn of(bytes: &[u8]) -> Self {
        Self { hash: digest(&SHA256, bytes).as_ref().get_u128(), bytes: bytes.len() as u32 }
    }
}

impl Chunk {
    pub fn name(&self) -> String {
        format!("{CHUNKS_DIR}/{:032x}-{}-{}-{}", self.content.hash, self.content.bytes, self.node, self.sequence)
    }

    /// Parses the name of a chunk's object, without its directory. Returns `None` if it has another form.
    pub fn parse(name: &str) -> Option<Self> {
        let (hash, rest) = name.split_once('-')?;
        let [bytes, node, sequence] = numbers(rest)?;
        let content = Content { hash: u128::from_str_radix(hash, 16).ok()?, bytes: bytes.try_into().ok()? };
        Some(Self { content, node: node.try_into().ok()?, sequence })
    }

    pub fn bytes(&self) -> u64 {
        self.content.bytes.into()
    }

    /// Returns the verified content. A missing chunk is reported as `Damaged`.
    pub fn download(&self, bucket: &Bucket) -> Result<Bytes, BucketError> {
        let name = self.name();
        match bucket.get(&name, self.bytes()) {
            Ok(bytes) if Content::of(&bytes) != self.content => Err(bucket.damaged(&name, "its checksum is wrong")),
            Err(BucketError::Missing { .. }) => Err(bucket.damaged(&name, "it does not exist")),
            result => result,
        }
    }
}

/// Parses decimal numbers that are separated by hyphens.
pub(crate) fn numbers<const N: usize>(text: &str) -> Option<[u64; N]> {
    text.split('-').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

/// Each chunk of a file with the position of its first byte.
pub(crate) fn positioned(chunks: &[Chunk]) -> Vec<(u64, Chunk)> {
    chunks.iter().scan(0, |at, chunk| Some((std::mem::replace(at, *at + chunk.bytes()), *chunk))).collect()
}

pub(crate) fn encode_list(chunks: &[Chunk]) -> Bytes {
    seal(|out| out.list(chunks.iter()))
}

/// Reads a chunk list from the local disk. Fails with `InvalidData` if it is damaged.
pub(crate) fn read_list(path: &Path) -> io::Result<Vec<Chunk>> {
    unseal(fs::read(path)?.into()).and_then(|mut from| from.get()).map_err(|_| {
        let text =
            "its chunk list is damaged; replace this member, restore from the bucket, or run `daybook log repair`";
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}
