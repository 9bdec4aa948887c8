//! Random fields. Most have a usual value, so that commands refer to existing state and pass the first checks of apply.

use bytes::Bytes;
use daybook_command::{Command, Outcome, ProducerIdAllocated, TransactionalProducer};
use daybook_kv::ORDERED_KEY_BYTES_MAX;
use daybook_record::event::header;
use daybook_record::{BatchBuilder, BatchHeader, Compression, HEADER_BYTES};
use daybook_types::{
    GroupId, Offset, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId, TransactionalId,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const LENGTHS: [usize; 7] =
    [0, 1, 32_768, ORDERED_KEY_BYTES_MAX - 4, ORDERED_KEY_BYTES_MAX, ORDERED_KEY_BYTES_MAX + 1, 70_000];
const CONFIGS: [(&str, &str); 9] = [
    ("daybook.spread", "true"),
    ("errors.deadletterqueue.group.enable", "true"),
    ("cleanup.policy", "compact,delete"),
    ("message.timestamp.type", "LogAppendTime"),
    ("daybook.internal", "true"),
    ("segment.bytes", "0"),
    ("segment.ms", "0"),
    ("index.interval.bytes", "0"),
    ("delete.retention.ms", "0"),
];

pub struct Generator {
    rng: StdRng,
    /// The length of most names in this history.
    length: usize,
    topics: Vec<TopicId>,
    producer: ProducerIdAllocated,
    /// The entry that created the sink named `sink`.
    pub sink_created: daybook_types::Lsn,
    /// The accepted steps of the source named `mirror`.
    pub mirror_steps: u64,
}

impl Generator {
    pub fn new(seed: usize) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed as u64),
            length: LENGTHS[seed % LENGTHS.len()],
            topics: Vec::new(),
            producer: ProducerIdAllocated { id: ProducerId(0), epoch: ProducerEpoch(0) },
            sink_created: Default::default(),
            mirror_steps: 0,
        }
    }

    pub fn observe(&mut self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (Command::CreateTopic(create), Outcome::CreateTopic(Ok(()))) => self.topics.push(create.id),
            (Command::AdvanceMirror(advance), Outcome::AdvanceMirror(Ok(()))) => {
                self.mirror_steps += 1;
                self.topics.push(advance.topics[0].id);
            }
            (Command::DeleteTopic(delete), _) => self.topics.retain(|id| *id != delete.id),
            (_, Outcome::InitProducer(Ok(producer)) | Outcome::EndTransaction(Ok(producer))) => {
                self.producer = *producer
            }
            _ => {}
        }
    }

    pub fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    pub fn usually<T: Copy>(&mut self, usual: T, others: &[T]) -> T {
        if self.rng.random_bool(0.8) { usual } else { self.pick(others) }
    }

    pub fn flag(&mut self) -> bool {
        self.rng.random()
    }

    pub fn option<T>(&mut self, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| value(self))
    }

    pub fn list<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.pick(&[0, 1, 1, 3])).map(|_| item(self)).collect()
    }

    pub fn i64(&mut self, usual: i64) -> i64 {
        self.usually(usual, &[i64::MIN, -1, 0, 1, i64::MAX - 1, i64::MAX])
    }

    pub fn u64(&mut self, usual: u64) -> u64 {
        self.i64(usual as i64) as u64
    }

    pub fn i32(&mut self, usual: i32) -> i32 {
        self.usually(usual, &[i32::MIN, -1, 0, 1, i32::MAX])
    }

    pub fn offset(&mut self, usual: i64) -> Offset {
        Offset(self.i64(usual))
    }

    pub fn time(&mut self) -> TimestampMs {
        TimestampMs(self.i64(1))
    }

    pub fn text(&mut self) -> String {
        let length = self.pick(&LENGTHS);
        let character = self.pick(&["n", "\0", "$", "é"]);
        let (length, character) = self.usually((self.length, "n"), &[(length, character)]);
        character.repeat(length)
    }

    /// Usually the region of the generated members, because a region without members is refused.
    pub fn region(&mut self) -> String {
        let text = self.text();
        if text.starts_with('n') { daybook_command::MemberProfile::default().region } else { text }
    }

    pub fn bytes(&mut self) -> Bytes {
        self.text().into()
    }

    pub fn group(&mut self) -> GroupId {
        GroupId::new(&self.text())
    }

    pub fn transactional_id(&mut self) -> TransactionalId {
        TransactionalId::new(&self.text())
    }

    pub fn producer(&mut self) -> TransactionalProducer {
        let id = ProducerId(self.i64(self.producer.id.0));
        let epoch = ProducerEpoch(self.usually(self.producer.epoch.0, &[i16::MIN, -1, i16::MAX - 1, i16::MAX]));
        TransactionalProducer { transactional_id: self.transactional_id(), id, epoch }
    }

    /// As in the server, the id of a deleted topic is never used for a new one.
    pub fn new_topic(&mut self) -> TopicId {
        TopicId::from_bytes(self.rng.random())
    }

    pub fn topic(&mut self) -> TopicId {
        let all = [&self.topics[..], &[TopicId::default()]].concat();
        self.usually(all[0], &all)
    }

    pub fn partition(&mut self) -> PartitionId {
        PartitionId { topic: self.topic(), index: PartitionIndex(self.i32(0)) }
    }

    pub fn config(&mut self) -> (String, String) {
        let known = self.pick(&CONFIGS);
        let text = self.text();
        let number = self.i64(i64::MIN).to_string();
        let (name, value) = self.pick(&[("daybook.streams", "true"), known, known, (known.0, &number), (&text, &text)]);
        (name.to_owned(), value.to_owned())
    }

    pub fn config_change(&mut self) -> (String, Option<String>) {
        let (name, value) = self.config();
        (name, self.usually(true, &[false]).then_some(value))
    }

    pub fn batch(&mut self, is_transactional: bool) -> Bytes {
        let mut builder =
            BatchBuilder::new(Compression::None).transactional(self.usually(is_transactional, &[true, false]));
        if self.usually(is_transactional, &[true]) {
            let producer = self.producer();
            builder = builder.producer(producer.id, producer.epoch, self.i32(0));
        }
        for _ in 0..self.pick(&[1, 3]) {
            let value = self.option(|this| format!(r#"{{"$tb":{},"$maxCount":{}}}"#, this.u64(1), this.u64(1)));
            let key = self.option(Self::bytes);
            let headers = self.list(Self::record_header);
            builder.push(TimestampMs(1), key.as_deref(), value.as_deref().map(str::as_bytes), &headers);
        }

        let mut batch = builder.build().unwrap().to_vec();
        let mut header = BatchHeader::read(&batch).unwrap();
        header.base_offset = self.offset(0);
        header.base_timestamp = self.time();
        header.max_timestamp = self.time();
        header.attributes = header.attributes.with_control(self.usually(false, &[true, false]));
        if self.flag() {
            header.last_offset_delta = self.i32(header.last_offset_delta);
            header.record_count = self.i32(header.record_count);
        }
        batch[..HEADER_BYTES].copy_from_slice(&header.to_bytes());

        batch.resize(self.usually(batch.len(), &[0, HEADER_BYTES, batch.len() + 1]), 0);
        batch.into()
    }

    fn record_header(&mut self) -> (Bytes, Option<Bytes>) {
        let name = self.pick(&[header::ID, header::TYPE, header::TAG, header::EXPECTED_VERSION]);
        let value = match name {
            header::EXPECTED_VERSION => self.u64(0).to_string().into(),
            header::TYPE if self.flag() => self.pick(&[header::METADATA_TYPE, header::TOMBSTONE_TYPE]).into(),
            _ => self.bytes(),
        };
        (name.into(), Some(value))
    }
}
