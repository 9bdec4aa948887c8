//! The memory that copies of values need, by which operators limit their batches.
//!
//! Arrow reports the size of buffers, which says little about that. A slice refers to the buffers of a whole array, and
//! thousands of views can refer to one long text.

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::DataType;

/// For the types that have no case of their own.
const OTHER_VALUE_BYTES: usize = 16;

/// The size of one copy of each value.
pub fn copied_bytes(values: &dyn Array) -> usize {
    let of_offsets = |offsets: &OffsetBuffer<i32>| (offsets[offsets.len() - 1] - offsets[0]) as usize;
    // Without buffers, each value is within its view.
    let of_views = |views: &[u128], has_buffers: bool| match has_buffers {
        true => views.iter().fold(0, |sum: usize, view| sum.wrapping_add(*view as u32 as usize)),
        false => size_of_val(views),
    };
    match values.data_type() {
        DataType::Utf8 => of_offsets(values.as_string::<i32>().offsets()),
        DataType::Binary => of_offsets(values.as_binary::<i32>().offsets()),
        DataType::Utf8View => {
            of_views(values.as_string_view().views(), !values.as_string_view().data_buffers().is_empty())
        }
        DataType::BinaryView => {
            of_views(values.as_binary_view().views(), !values.as_binary_view().data_buffers().is_empty())
        }
        DataType::Struct(_) => values.as_struct().columns().iter().map(|field| copied_bytes(field)).sum(),
        DataType::List(_) => {
            let lists = values.as_list::<i32>();
            copied_bytes(&lists.values().slice(lists.offsets()[0] as usize, of_offsets(lists.offsets())))
        }
        other => values.len() * other.primitive_width().unwrap_or(OTHER_VALUE_BYTES),
    }
}

/// At least what a join needs to repeat any one of the values. It copies only the views of a text that has them.
pub fn repeated_bytes_max(values: &dyn Array) -> usize {
    let longest = |offsets: &OffsetBuffer<i32>| offsets.lengths().max().unwrap_or(0);
    match values.data_type() {
        DataType::Utf8 => longest(values.as_string::<i32>().offsets()),
        DataType::Binary => longest(values.as_binary::<i32>().offsets()),
        DataType::Struct(_) => values.as_struct().columns().iter().map(|field| repeated_bytes_max(field)).sum(),
        DataType::List(_) => {
            let lists = values.as_list::<i32>();
            longest(lists.offsets())
                .saturating_mul(repeated_bytes_max(lists.values()))
                .min(lists.get_buffer_memory_size())
        }
        other => other.primitive_width().unwrap_or(OTHER_VALUE_BYTES),
    }
}
