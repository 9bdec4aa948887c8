//! The batches to send, built before timing starts.

use anyhow::Context;
use bytes::Bytes;
use daybook_record::{BatchBuilder, HEADER_BYTES};
use daybook_types::TimestampMs;
use serde_json::json;

use crate::arguments::{Content, Load};

/// Batches with the same number of records, sent repeatedly.
#[derive(Clone, Debug)]
pub struct Pool {
    pub batches: Vec<Bytes>,
    pub records_per_batch: u32,
}

/// Enough distinct batches that a codec cannot benefit from repetition.
const BATCHES: usize = 16;

/// Approximate overhead per record: lengths, deltas and a null key.
const RECORD_OVERHEAD_BYTES: u64 = 8;

impl Pool {
    /// Batches of the size that `load` names. Pools with different `number`s have different values.
    pub fn build(load: &Load, number: u16) -> anyhow::Result<Self> {
        let record_bytes = u64::from(load.record_bytes) + RECORD_OVERHEAD_BYTES;
        let room = load.batch_bytes.saturating_sub(HEADER_BYTES as u64);
        let records_per_batch = u32::try_from((room / record_bytes).max(1)).context("batch-bytes is too large")?;
        Self::of(load, records_per_batch, number)
    }

    /// Batches of `records_per_batch` records.
    pub fn of(load: &Load, records_per_batch: u32, number: u16) -> anyhow::Result<Self> {
        let mut values = Values { state: 0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(u64::from(number) + 1) };
        let now = now();
        let prefix = load.schema_id.map(|id| [&[0], &id.to_be_bytes()[..]].concat()).unwrap_or_default();
        let batch = |_| {
            let mut builder = BatchBuilder::new(load.compression);
            for _ in 0..records_per_batch {
                let mut value = values.take(load.content, load.record_bytes as usize);
                value.iter_mut().zip(&prefix).for_each(|(byte, of_prefix)| *byte = *of_prefix);
                builder.push(now, None, Some(&value), &[]);
            }
            builder.build().context("building a batch")
        };
        Ok(Self { batches: (0..BATCHES).map(batch).collect::<anyhow::Result<_>>()?, records_per_batch })
    }

    pub fn batch(&self, number: u64) -> &Bytes {
        &self.batches[(number % BATCHES as u64) as usize]
    }
}

pub fn now() -> TimestampMs {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Makes the values of records. Its random numbers (xorshift) are the same in each run.
struct Values {
    state: u64,
}

impl Values {
    fn take(&mut self, content: Content, bytes: usize) -> Vec<u8> {
        match content {
            Content::Letters => (0..bytes).map(|_| b'A' + self.below(26) as u8).collect(),
            Content::Random => (0..bytes).map(|_| self.below(256) as u8).collect(),
            Content::Json => self.order(bytes),
        }
    }

    /// An order in JSON. It is cut off if even an order without items has more than `bytes`.
    fn order(&mut self, bytes: usize) -> Vec<u8> {
        let mut order = json!({
            "event_id": self.uuid(),
            "event_type": self.choose(&["order.created", "order.paid", "order.shipped", "order.cancelled"]),
            "occurred_at": format!("2026-11-27T14:{:02}:{:02}.{:06}Z", self.below(60), self.below(60), self.below(1_000_000)),
            "order_id": self.uuid(),
            "customer": {
                "id": self.below(10_000_000),
                "email": format!("{}.{}{}@example.com", self.choose(&WORDS), self.choose(&WORDS), self.below(1000)),
            },
            "shipping_address": {
                "street": format!("{} {} street", self.below(300), self.choose(&WORDS)),
                "postal_code": format!("{:05}", self.below(100_000)),
                "country": self.choose(&["US", "DE", "GB", "FR", "JP", "BR"]),
            },
            "currency": self.choose(&["USD", "EUR", "GBP"]),
        });

        let mut items = Vec::new();
        let mut text = order.to_string().into_bytes();
        loop {
            items.push(self.item());
            order["items"] = json!(items);
            let longer = order.to_string().into_bytes();
            if longer.len() > bytes {
                break;
            }
            text = longer;
        }
        // The rest has random words instead of spaces, which would compress too well.
        const NOTE: &[u8] = b",\"note\":\"\"";
        if let Some(letters) = bytes.checked_sub(text.len() + NOTE.len()) {
            let end = text.len() - 1;
            text.splice(end..end, NOTE.iter().copied());
            let end = text.len() - 2;
            let words = std::iter::repeat_with(|| format!("{} ", self.choose(&WORDS))).flat_map(String::into_bytes);
            text.splice(end..end, words.take(letters));
        }
        text.resize(bytes, b' ');
        text
    }

    fn item(&mut self) -> serde_json::Value {
        json!({
            "sku": format!("SKU-{:06}", self.below(1_000_000)),
            "name": format!("{} {}", self.choose(&WORDS), self.choose(&WORDS)),
            "quantity": 1 + self.below(4),
            "unit_price_cents": self.below(200) * 100 + 99,
            "is_gift": self.below(10) == 0,
            "warehouse": self.choose(&["us-east-1", "us-west-2", "eu-central-1"]),
        })
    }

    fn uuid(&mut self) -> String {
        let groups = [32, 16, 16, 16, 48].map(|bits: usize| format!("{:01$x}", self.below(1 << bits), bits / 4));
        groups.join("-")
    }

    fn choose(&mut self, words: &[&'static str]) -> &'static str {
        words[self.below(words.len() as u64) as usize]
    }

    fn below(&mut self, end: u64) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state % end
    }
}

const WORDS: [&str; 24] = [
    "amber", "basket", "cedar", "denim", "ember", "fjord", "garden", "harbor", "indigo", "juniper", "kettle", "linen",
    "maple", "nickel", "orchard", "pepper", "quartz", "river", "saddle", "timber", "umber", "velvet", "walnut",
    "yellow",
];
