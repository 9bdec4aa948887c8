//! Reads the footer of a Parquet file, which has its schema and the positions of its row groups.
//!
//! The file is untrusted. Parquet's decoder follows the schema by recursion, and reserves memory for whatever the
//! footer declares, so a small file could end the process. The size of the footer and the depth of the schema are
//! therefore checked first.
//!
//! The constants of the type `Kind` describe structs of parquet.thrift by the types of their fields, in the order of
//! the ids from 1. `read_struct` refuses a field of another type, so that it finds the same values as the decoder.

use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use super::Budget;
use super::thrift::Input;
use super::thrift::Kind::{self, Binary, Bool, Byte, Int, Struct};
use crate::failure::Failure;
use crate::store::{OpenFile, read_range};

/// The first request reads this much from the end, which contains most footers.
const TAIL_BYTES: u64 = 64 << 10;
/// The length of the footer, and the magic number.
const END_BYTES: usize = 8;
/// The decoder reserves about 100 bytes for each row group that the footer declares, and one byte can declare one. The
/// factor can be lower than that, because the process may use twice the `Budget`, which is the memory of a query.
const EXPANSION_MAX: u64 = 64;

/// The decoder stores the whole path of each column, so the product of these three limits its memory.
const FIELDS_MAX: u64 = 10_000;
const DEPTH_MAX: usize = 32;
const NAME_BYTES_MAX: u64 = 512;

const EMPTY: Kind = Struct(&[]);
const TIME: Kind = Struct(&[Bool, Struct(&[EMPTY, EMPTY, EMPTY])]);
/// `LogicalType` in parquet.thrift.
#[rustfmt::skip]
const LOGICAL_TYPE: Kind = Struct(&[
    EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Int, Int]), EMPTY, TIME, TIME, EMPTY, Struct(&[Byte, Bool]), EMPTY, EMPTY, EMPTY,
    EMPTY, EMPTY, Struct(&[Byte]), Struct(&[Binary]), Struct(&[Binary, Int]), EMPTY,
]);
/// `SchemaElement`. Field 4 is the name, and field 5 the number of children.
const SCHEMA_ELEMENT: &[Kind] = &[Int, Int, Int, Binary, Int, Int, Int, Int, Int, LOGICAL_TYPE];

pub(super) fn read(file: &dyn OpenFile, bytes: u64, budget: &Budget) -> Result<ParquetMetaData, Failure> {
    let tail = read_range(file, bytes.saturating_sub(TAIL_BYTES)..bytes)?;
    let Some((before_end, &[a, b, c, d, b'P', b'A', b'R', b'1'])) = tail.split_last_chunk::<END_BYTES>() else {
        return Err("it is not a Parquet file, or is incomplete or encrypted".into());
    };
    let length = u64::from(u32::from_le_bytes([a, b, c, d]));
    let end = bytes - END_BYTES as u64;
    let start = end.checked_sub(length).ok_or("its footer is longer than the file")?;

    let _step = budget.step(length * EXPANSION_MAX)?;
    let footer = match before_end.len().checked_sub(length as usize) {
        Some(offset) => before_end[offset..].to_vec(),
        None => read_range(file, start..end)?,
    };
    check_schema(Input(&footer)).ok_or_else(|| {
        format!(
            "its schema is damaged, or has more than {FIELDS_MAX} fields, more than {DEPTH_MAX} levels, or a name of more \
             than {NAME_BYTES_MAX} bytes"
        )
    })?;
    Ok(ParquetMetaDataReader::decode_metadata(&footer)?)
}

fn check_schema(mut footer: Input<'_>) -> Option<()> {
    // Every writer begins with field 1, the version, and field 2, the list of schema elements.
    footer.byte().filter(|header| *header == 0x15)?;
    footer.varint()?;
    footer.byte().filter(|header| *header == 0x19)?;
    let count = match footer.byte()? >> 4 {
        15 => footer.varint().filter(|count| *count <= FIELDS_MAX)?,
        short => short.into(),
    };

    // For each open group, the children that are still missing.
    let mut missing: Vec<u64> = Vec::new();
    for _ in 0..count {
        let element = footer.read_struct(SCHEMA_ELEMENT)?;
        element.count(4).filter(|name_bytes| *name_bytes <= NAME_BYTES_MAX && missing.len() <= DEPTH_MAX)?;
        let children = if element.field(5).is_some() { element.count(5)? } else { 0 };

        if let Some(siblings) = missing.last_mut() {
            *siblings -= 1;
        }
        missing.push(children);
        while missing.last() == Some(&0) {
            missing.pop();
        }
    }
    Some(())
}
