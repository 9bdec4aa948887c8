//! An encoded Kafka response that is ready to be sent.
//!
//! It is a list of pieces, which are written to the socket in order. A piece is a buffer in memory or a range of a
//! file, so a Fetch response can refer to the records in a segment without copying them.

use std::sync::Arc;

use bytes::Bytes;
use daybook_handle::FileSlice;
use daybook_listen::DescriptorPermit;

/// A complete response with its length prefix.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    pub pieces: Vec<AnswerPiece>,
    /// How long the connection is not read after this response is sent.
    pub throttle_ms: u32,
    /// Counts the files that the pieces keep open.
    #[expect(dead_code, reason = "the permits are only held")]
    pub descriptors: Vec<Arc<DescriptorPermit>>,
}

#[derive(Clone, Debug)]
pub(crate) enum AnswerPiece {
    Memory(Bytes),
    File(Box<FileSlice>),
}

impl Answer {
    pub fn throttled(self, throttle_ms: u32) -> Self {
        Self { throttle_ms, ..self }
    }

    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(AnswerPiece::bytes).sum()
    }
}

impl AnswerPiece {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.bytes,
        }
    }
}

impl From<Bytes> for Answer {
    fn from(bytes: Bytes) -> Self {
        Self { pieces: vec![AnswerPiece::Memory(bytes)], ..Self::default() }
    }
}
