//! Reads from a change event when and in which transaction its database has made the change.
//!
//! These fields are beside the row, in any format of records. So a second, append-only table over the same records
//! decodes them.

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::Int64Type;
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::codec::Codec;
use daybook_types::{Offset, PartitionId};

use crate::decode::Decoder;
use crate::{Envelope, RelationError, TableDefinition};

/// Kafka Connect's wrapper puts the event into `payload`.
const FIELDS: &str = "CREATE TABLE origins (
    op text PATH '$.op' OR '$.payload.op',
    at_us bigint PATH '$.source.ts_us' OR '$.payload.source.ts_us',
    at_ms bigint PATH '$.source.ts_ms' OR '$.payload.source.ts_ms',
    xid text PATH '$.source.txId' OR '$.payload.source.txId',
    id text PATH '$.transaction.id' OR '$.payload.transaction.id',
    gtid text PATH '$.source.gtid' OR '$.payload.source.gtid'
) FROM TOPIC origins";

/// The default is that of a record which is not a change event.
#[derive(Clone, Debug, Default, Codec)]
pub(super) struct Origin {
    pub committed_us: Option<i64>,
    pub transaction: Option<String>,
    /// Whether the row was read from the table, so that its time is only that of the read.
    pub is_copy: bool,
}

pub(super) struct OriginDecoder(Option<Decoder>);

impl OriginDecoder {
    pub fn new(table: &TableDefinition, shard: &ShardClient) -> Result<Self, SqlError> {
        if table.envelope != Envelope::Debezium {
            return Ok(Self(None));
        }
        let TableDefinition { topic, format, created, .. } = table.clone();
        let fields = TableDefinition { topic, format, created, ..TableDefinition::parse(FIELDS)? };
        Ok(Self(Some(Decoder::table(&fields, shard)?)))
    }

    /// Returns a function from the offset of one of `records` to its origin.
    pub fn decode(
        &mut self,
        records: &[Record],
        partition: PartitionId,
    ) -> Result<impl Fn(Offset) -> Origin + use<>, RelationError> {
        let decoded = self.0.as_mut().map(|decoder| decoder.decode(records, partition)).transpose()?;
        Ok(move |offset| {
            let found = decoded.as_ref().and_then(|all| Some((&all.rows, all.offsets.binary_search(&offset).ok()?)));
            let Some((rows, row)) = found else { return Origin::default() };

            let values = |column: usize| Some(rows.column(column)).filter(|values| values.is_valid(row));
            let text = |column| values(column).map(|values| values.as_string::<i32>().value(row));
            let number = |column| values(column).map(|values| values.as_primitive::<Int64Type>().value(row));
            Origin {
                committed_us: number(1).or_else(|| number(2)?.checked_mul(1000)),
                transaction: (3..6).find_map(text).map(str::to_owned),
                is_copy: text(0) == Some("r"),
            }
        })
    }
}
