//! The storage of the index with which a source finds the rows that a foreign key's cascade changes, which MySQL does
//! not log: a hash table in a file that only grows.
//!
//! The rows of a table can exceed the memory. So memory has only the position of the newest node of each bucket, and
//! each node in the file has the position of the one before it. A write therefore reads nothing, and a search finds the
//! newest node of a hash first.
//!
//! Invariant: a node has a higher position than all earlier ones, and none has the position 0.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use daybook_account::TemporaryFile;

const NODE_BYTES: usize = 40;
const UNWRITTEN_BYTES_MAX: usize = 16 * 1024;
const BUCKETS_MIN: usize = 1024;
/// The number of reads for a hash that has no nodes: in a new table, and in one that should be replaced.
const NODES_PER_BUCKET: u64 = 2;
const NODES_PER_BUCKET_MAX: u64 = 16;

pub(super) struct Chains {
    file: TemporaryFile,
    unwritten: Vec<u8>,
    buckets: Vec<u64>,
    nodes: u64,
    nodes_max: u64,
}

pub(super) struct Node {
    pub position: u64,
    pub hash: u128,
    /// The position of the previous node in its bucket, or 0.
    pub earlier: u64,
    /// A value that the caller stores with the node, and that only the caller interprets.
    pub number: u64,
    data_bytes: u64,
}

impl Chains {
    /// Creates an empty hash table in `file`, sized for the expected number of `nodes`.
    pub fn new(file: TemporaryFile, nodes: u64, memory_bytes_max: usize) -> Self {
        let buckets = ((nodes / NODES_PER_BUCKET) as usize).min(memory_bytes_max / size_of::<u64>()).max(BUCKETS_MIN);
        let nodes_max = buckets as u64 * NODES_PER_BUCKET_MAX;
        Self { file, unwritten: vec![0], buckets: vec![0; buckets], nodes: 0, nodes_max }
    }

    /// Returns the position of the new node.
    pub fn push(&mut self, hash: u128, number: u64, data: &[u8]) -> io::Result<u64> {
        let position = self.end();
        let bucket = self.bucket(hash);
        self.unwritten.put_u128(hash);
        self.unwritten.put_u64(std::mem::replace(&mut self.buckets[bucket], position));
        self.unwritten.put_u64(number);
        self.unwritten.put_u64(data.len() as u64);
        self.unwritten.put_slice(data);
        self.nodes += 1;

        if self.unwritten.len() > UNWRITTEN_BYTES_MAX {
            self.file.append(&std::mem::take(&mut self.unwritten))?;
        }
        Ok(position)
    }

    /// The position of the newest node that can have this hash, or 0.
    pub fn first(&self, hash: u128) -> u64 {
        self.buckets[self.bucket(hash)]
    }

    pub fn node(&self, position: u64) -> io::Result<Node> {
        let mut bytes = self.read(position, NODE_BYTES)?;
        let hash = bytes.get_u128();
        let earlier = bytes.get_u64();
        if earlier >= position {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Node { position, hash, earlier, number: bytes.get_u64(), data_bytes: bytes.get_u64() })
    }

    pub fn data(&self, node: &Node) -> io::Result<Bytes> {
        self.read(node.position + NODE_BYTES as u64, node.data_bytes as usize)
    }

    /// The position of the next node.
    pub fn end(&self) -> u64 {
        self.file.bytes() + self.unwritten.len() as u64
    }

    /// Makes all nodes unreachable. The file keeps them.
    pub fn clear(&mut self) {
        self.buckets.fill(0);
    }

    /// Raises the limit of nodes to at least twice the number that were loaded. A replacement would start with as many
    /// nodes, so it is useful only after the table has grown.
    pub fn mark_loaded(&mut self) {
        self.nodes_max = self.nodes_max.max(self.nodes * 2);
    }

    /// Whether the chains are so long that the caller should build a new table.
    pub fn is_overgrown(&self) -> bool {
        self.nodes > self.nodes_max
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.buckets[..])
    }

    fn bucket(&self, hash: u128) -> usize {
        hash as usize % self.buckets.len()
    }

    /// A node and its data are either written or unwritten.
    fn read(&self, position: u64, length: usize) -> io::Result<Bytes> {
        let Some(start) = position.checked_sub(self.file.bytes()) else { return self.file.read(position, length) };
        let bytes = self.unwritten.get(start as usize..).and_then(|rest| rest.get(..length));
        bytes.map(Bytes::copy_from_slice).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}
