//! Compresses a batch as the config `compression.type` of its topic asks. This applies to the batches of producers, and
//! to those that SQL, sources and sinks build.
//!
//! The writer does this before it proposes the batch to the log. *Apply*, which executes the entries of the log one
//! after the other, never compresses, because all other writers would wait, and because two versions of a library can
//! give different bytes.

use bytes::Bytes;

use crate::builder::assemble;
use crate::{BatchError, BatchHeader, Compression, EXPANDED_BYTES_MAX, records};

/// A smaller batch hardly shrinks, and starting the compressor would cost more than all its other work.
const COMPRESSED_BYTES_MIN: usize = 2 * 1024;
/// The fastest level that adapts its codes to the data. Level 1 needs a whole byte for each digit of a number or a uuid.
const GZIP_LEVEL_FAST: i32 = 2;

/// The configs `compression.*` of a topic. The default has Kafka's defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCompression {
    /// `None` for `producer`, which leaves the choice to the writer.
    pub codec: Option<Compression>,
    /// From 1 to 9. `None` leaves the choice to the writer.
    pub gzip_level: Option<i32>,
    /// `None` for the default of the library.
    pub zstd_level: Option<i32>,
}

impl TopicCompression {
    /// Whether [`Self::enforce`] changes the batch that has this header.
    pub fn converts(&self, header: &BatchHeader) -> bool {
        self.codec.is_some_and(|codec| codec != header.compression())
    }

    /// Converts a batch to the codec of the topic, if the topic names one. Fails if the batch cannot be decompressed.
    pub fn enforce(&self, batch: Bytes) -> Result<Bytes, BatchError> {
        match self.codec {
            Some(codec) if self.converts(&BatchHeader::read(&batch)?) => convert(&batch, codec, self.level(codec)),
            _ => Ok(batch),
        }
    }

    /// Compresses a batch that Daybook itself has built without compression. Unless the topic names a codec, it uses
    /// gzip, which is the only one that every Kafka client reads without a further package.
    pub fn compress_own(&self, batch: Bytes) -> Result<Bytes, BatchError> {
        // No reader here would decompress so much, not even the search for erased values.
        if batch.len() > EXPANDED_BYTES_MAX {
            return Ok(batch);
        }
        if self.codec.is_some() || batch.len() < COMPRESSED_BYTES_MIN {
            return self.enforce(batch);
        }

        let compressed = convert(&batch, Compression::Gzip, self.gzip_level.or(Some(GZIP_LEVEL_FAST)))?;
        Ok(if compressed.len() < batch.len() { compressed } else { batch })
    }

    pub(crate) fn level(&self, codec: Compression) -> Option<i32> {
        match codec {
            Compression::Gzip => self.gzip_level,
            Compression::Zstd => self.zstd_level,
            Compression::None | Compression::Snappy | Compression::Lz4 => None,
        }
    }
}

fn convert(batch: &Bytes, codec: Compression, level: Option<i32>) -> Result<Bytes, BatchError> {
    let records = records(batch)?;
    let attributes = records.header().attributes.with_compression(codec);
    assemble(BatchHeader { attributes, ..*records.header() }, records.body(), level)
}

#[cfg(test)]
mod tests;
