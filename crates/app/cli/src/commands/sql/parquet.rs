//! Writes the result of a query to standard output as a Parquet file, for `daybook sql --format parquet`. The server
//! sends each value as text, which is converted to the Parquet type for its column. A value is written exactly, or the
//! command fails.
//!
//! The file has no footer, and so cannot be read, until the query has succeeded.

use std::io::{self, Stdout};
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use arrow::array::{
    ArrayRef, BinaryArray, Date32Array, ListArray, RecordBatch, StringArray, Time64MicrosecondArray,
    TimestampMicrosecondArray,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use daybook_value::{Zone, data_type_of, date_of_text, time_of_text, timestamp_of_text};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;
use postgres_types::{Kind, Type};

/// Memory for the values that are not converted yet.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
const ROW_GROUP_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The least scale for a `numeric` without a declared one, if more rows can follow. The first batch fixes the type of
/// the column, so it must leave room for later values with more decimal places.
const OPEN_SCALE: usize = 10;

type Texts = Vec<Option<String>>;

#[derive(Debug)]
pub struct ParquetOutput {
    columns: Vec<ResultColumn>,
    pending_bytes: usize,
    writer: Option<ArrowWriter<Stdout>>,
}

#[derive(Debug)]
struct ResultColumn {
    name: String,
    pg_type: Type,
    modifier: i32,
    /// The type of the values, or of the elements of an array. The first batch decides it.
    data_type: Option<DataType>,
    pending: Texts,
}

impl ParquetOutput {
    pub fn new(fields: &[(String, u32)], modifiers: &[i32]) -> anyhow::Result<Self> {
        let mut columns: Vec<ResultColumn> = Vec::new();
        for ((name, oid), &modifier) in fields.iter().zip(modifiers) {
            ensure!(
                columns.iter().all(|other| other.name != *name),
                "two columns are named \"{name}\"; rename one with AS"
            );
            let pg_type = Type::from_oid(*oid).unwrap_or(Type::TEXT);
            columns.push(ResultColumn { name: name.clone(), pg_type, modifier, data_type: None, pending: Vec::new() });
        }
        Ok(Self { columns, pending_bytes: 0, writer: None })
    }

    pub fn push(&mut self, cells: Texts) -> anyhow::Result<()> {
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            self.pending_bytes += size_of::<String>() + cell.as_ref().map_or(0, String::len);
            column.pending.push(cell);
        }

        if self.pending_bytes >= BATCH_BYTES_MAX {
            let writer = self.write_pending(OPEN_SCALE)?;
            if writer.memory_size() >= ROW_GROUP_BYTES_MAX {
                writer.flush()?;
            }
        }
        Ok(())
    }

    pub fn finish(&mut self) -> anyhow::Result<()> {
        self.write_pending(0)?.finish()?;
        Ok(())
    }

    fn write_pending(&mut self, scale_min: usize) -> anyhow::Result<&mut ArrowWriter<Stdout>> {
        let arrays = self.columns.iter_mut().map(|column| match column.take_array(scale_min) {
            Ok(array) => Ok((column.name.clone(), array, true)),
            Err(cause) => {
                Err(anyhow!("column \"{}\": {cause}; cast the column to another type, such as text", column.name))
            }
        });
        let batch = RecordBatch::try_from_iter_with_nullable(arrays.collect::<anyhow::Result<Vec<_>>>()?)?;
        self.pending_bytes = 0;

        let writer = match &mut self.writer {
            Some(writer) => writer,
            unopened => {
                let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
                unopened.insert(ArrowWriter::try_new(io::stdout(), batch.schema(), Some(properties))?)
            }
        };
        writer.write(&batch)?;
        Ok(writer)
    }
}

impl ResultColumn {
    fn take_array(&mut self, scale_min: usize) -> anyhow::Result<ArrayRef> {
        let mut values = |pg_type: &Type, texts: &Texts| {
            convert(texts, self.data_type.get_or_insert_with(|| file_type(pg_type, self.modifier, texts, scale_min)))
        };
        let texts = std::mem::take(&mut self.pending);
        let Kind::Array(element) = self.pg_type.kind() else { return values(&self.pg_type, &texts) };

        let lists = texts.iter().map(|text| elements(text.as_deref().unwrap_or("{}"))).collect::<Option<Vec<_>>>();
        let lists = lists.context("only arrays with one dimension can be written")?;
        let offsets = OffsetBuffer::from_lengths(lists.iter().map(Vec::len));
        let items = values(element, &lists.concat())?;

        let item = Arc::new(arrow::datatypes::Field::new_list_field(items.data_type().clone(), true));
        Ok(Arc::new(ListArray::try_new(item, offsets, items, Some(texts.iter().map(Option::is_some).collect()))?))
    }
}

fn file_type(pg_type: &Type, modifier: i32, texts: &Texts, scale_min: usize) -> DataType {
    let data_type = match *pg_type {
        Type::NUMERIC => decimal_type(modifier, texts, scale_min),
        // Parquet's intervals have neither a sign nor microseconds.
        Type::INTERVAL => None,
        _ => data_type_of(pg_type, "UTC"),
    };
    data_type.unwrap_or(DataType::Utf8)
}

/// `None` if the values do not fit the 38 digits that most readers support.
fn decimal_type(modifier: i32, texts: &Texts, scale_min: usize) -> Option<DataType> {
    // PostgreSQL's type modifier is `(precision << 16 | scale) + 4`, or -1 if none was declared.
    let (precision, scale) = match modifier {
        4.. => (u8::try_from((modifier - 4) >> 16).ok()?, i8::try_from((modifier - 4) & 0xffff).ok()?),
        _ => (DECIMAL128_MAX_PRECISION, i8::try_from(largest_scale(texts).max(scale_min)).ok()?),
    };
    Some(DataType::Decimal128(precision, scale)).filter(|decimal| convert(texts, decimal).is_ok())
}

fn largest_scale(texts: &Texts) -> usize {
    texts.iter().flatten().filter_map(|text| Some(text.split_once('.')?.1.len())).max().unwrap_or(0)
}

fn convert(texts: &Texts, data_type: &DataType) -> anyhow::Result<ArrayRef> {
    Ok(match data_type {
        DataType::Binary => Arc::new(parsed::<BinaryArray, _>(texts, bytes_of_hex)?),
        DataType::Date32 => {
            Arc::new(parsed::<Date32Array, _>(texts, |text| i32::try_from(date_of_text(text).ok()?).ok())?)
        }
        DataType::Time64(_) => Arc::new(parsed::<Time64MicrosecondArray, _>(texts, |text| time_of_text(text).ok())?),
        DataType::Timestamp(_, zone) => {
            let session = zone.as_deref().map(Zone::named);
            let finite =
                |text: &str| timestamp_of_text(text, session).ok().filter(|time| ![i64::MIN, i64::MAX].contains(time));
            Arc::new(parsed::<TimestampMicrosecondArray, _>(texts, finite)?.with_timezone_opt(zone.clone()))
        }
        DataType::Decimal128(_, scale) if largest_scale(texts) > usize::from(scale.unsigned_abs()) => {
            return Err(anyhow!(
                "a value has more than the {scale} decimal places that were chosen from the first rows"
            ));
        }
        _ => cast_with_options(
            &StringArray::from_iter(texts),
            data_type,
            &CastOptions { safe: false, ..Default::default() },
        )?,
    })
}

fn parsed<A: FromIterator<Option<T>>, T>(texts: &Texts, parse: impl Fn(&str) -> Option<T>) -> anyhow::Result<A> {
    let value = |text: &str| parse(text).with_context(|| format!("Parquet cannot represent \"{text}\""));
    let values = texts.iter().map(|text| text.as_deref().map(value).transpose());
    Ok(values.collect::<anyhow::Result<Vec<_>>>()?.into_iter().collect())
}

fn bytes_of_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?;
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

/// Splits an array as the server writes it. `None` if it has more than one dimension.
pub fn elements(text: &str) -> Option<Texts> {
    let mut items = Vec::new();
    let mut item = String::new();
    let mut is_in_quotes = false;
    let mut was_quoted = false;

    let mut rest = text.strip_prefix('{')?.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' => item.push(rest.next()?),
            '"' => {
                is_in_quotes = !is_in_quotes;
                was_quoted = true;
            }
            _ if is_in_quotes => item.push(character),
            '{' => return None,
            '}' if text == "{}" => {}
            ',' | '}' => items
                .push(Some(std::mem::take(&mut item)).filter(|item| std::mem::take(&mut was_quoted) || item != "NULL")),
            _ => item.push(character),
        }
    }
    Some(items)
}
