//! Sends the result of `COPY … TO STDOUT` to a PostgreSQL client, as a sequence of `CopyData` messages. The rows are
//! written as lines of text or CSV, in PostgreSQL's binary format, or as one Parquet file.
//!
//! `guard` wraps each wait for the engine or for the client, and ends it if the statement is cancelled, the client
//! disconnects, or the server stops.

use bytes::{BufMut, Bytes, BytesMut};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use daybook_session::{CopyFormat, ParquetEncoder};
use daybook_value::{Cells, EncodeError, Zone, put_sized, write_binary};
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::data_row::RowEncoder;
use crate::interrupt::Guard;
use crate::output::Output;
use crate::portal::next_batch;
use crate::termination::Failure;

/// The signature, no flags and an empty header extension.
pub(crate) const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// A row group of Parquet is sent in several messages, because a client keeps a whole message in memory.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// Sends the rows of `stream` as the output of `COPY … TO STDOUT`, and returns their number.
pub async fn send<R, W>(
    guard: &mut Guard<R>,
    output: &mut Output<W>,
    schema: &SchemaRef,
    mut stream: SendableRecordBatchStream,
    format: &CopyFormat,
    zone: Zone,
) -> Result<usize, Failure>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    if let CopyFormat::Parquet(compression) = format {
        return Box::pin(send_parquet(guard, output, stream, ParquetEncoder::new(schema, *compression)?)).await;
    }

    let columns = schema.fields().len();
    let is_binary = *format == CopyFormat::Binary;
    let head = CopyOutResponse::new(is_binary.into(), columns as i16, vec![is_binary.into(); columns]);
    output.push(&PgWireBackendMessage::CopyOutResponse(head))?;
    if let CopyFormat::Lines(lines) = format
        && let Some(line) = lines.header_line(schema)
    {
        push_line(output, line)?;
    }
    // Clients expect the header in the same message as the first row.
    let mut binary = BytesMut::from(BINARY_HEADER);
    let mut count = 0;
    while let Some(batch) = next_batch(&mut stream, guard, output).await? {
        let rows = RowEncoder::new(&batch)?;
        for row in 0..rows.rows() {
            if let CopyFormat::Lines(lines) = format {
                push_line(output, lines.line(rows.columns(), row, zone)?)?;
            } else {
                put_tuple(&mut binary, rows.columns(), row, zone)?;
                push_data(output, binary.split())?;
            }
            count += 1;
            if output.is_full() {
                guard.send(output.flush()).await?;
            }
        }
    }
    if is_binary {
        binary.put_i16(-1);
        push_data(output, binary)?;
    }
    output.push(&PgWireBackendMessage::CopyDone(CopyDone::new()))?;
    Ok(count)
}

/// The file has no footer, and so cannot be read, unless the query succeeds.
async fn send_parquet<R, W>(
    guard: &mut Guard<R>,
    output: &mut Output<W>,
    mut stream: SendableRecordBatchStream,
    mut encoder: ParquetEncoder,
) -> Result<usize, Failure>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let columns = stream.schema().fields().len();
    output.push(&PgWireBackendMessage::CopyOutResponse(CopyOutResponse::new(1, columns as i16, vec![1; columns])))?;

    let mut is_finished = false;
    while !is_finished {
        let batch = next_batch(&mut stream, guard, output).await?;
        is_finished = batch.is_none();
        let bytes = match batch {
            Some(batch) => encoder.push(&batch)?,
            None => encoder.finish()?,
        };
        for part in bytes.chunks(MESSAGE_BYTES_MAX) {
            push_data(output, BytesMut::from(part))?;
            if output.is_full() {
                guard.send(output.flush()).await?;
            }
        }
    }
    output.push(&PgWireBackendMessage::CopyDone(CopyDone::new()))?;
    Ok(encoder.rows())
}

fn push_line<W: AsyncWrite + Unpin>(output: &mut Output<W>, mut line: BytesMut) -> Result<(), Failure> {
    line.put_u8(b'\n');
    push_data(output, line)
}

fn push_data<W: AsyncWrite + Unpin>(output: &mut Output<W>, data: BytesMut) -> Result<(), Failure> {
    output.push(&PgWireBackendMessage::CopyData(CopyData::new(Bytes::from(data))))
}

fn put_tuple(out: &mut BytesMut, columns: &[Cells], row: usize, zone: Zone) -> Result<(), EncodeError> {
    out.put_i16(columns.len() as i16);
    for cells in columns {
        if cells.is_null(row) {
            out.put_i32(-1);
        } else {
            put_sized(out, |out| write_binary(out, cells, row, zone))?;
        }
    }
    Ok(())
}
