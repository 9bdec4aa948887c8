//! Records the history. A tick is taken before each request and after its response.

use std::sync::atomic::{AtomicU64, Ordering};

use daybook_test_history::transactions::{
    Consumed, Ending, Follower, History, Instance, Kinds, Observation, Observed, Plan, RecordId, Sent, Transaction,
};
use parking_lot::Mutex;

#[derive(Default)]
pub struct Recorder {
    ticks: AtomicU64,
    /// Transactions that have ended in one way or another.
    ended: AtomicU64,
    history: Mutex<History>,
}

impl Recorder {
    pub fn tick(&self) -> u64 {
        self.ticks.fetch_add(1, Ordering::SeqCst)
    }

    /// Registers a producer before it requests its transactional id. Returns its number.
    pub fn instance(&self, transactional_id: u32) -> usize {
        let mut history = self.history.lock();
        history.instances.push(Instance { transactional_id, init_begin: self.tick(), init_end: None });
        history.instances.len() - 1
    }

    pub fn initialised(&self, instance: usize) {
        let tick = self.tick();
        self.history.lock().instances[instance].init_end = Some(tick);
    }

    /// Registers a new transaction and returns its number.
    pub fn begin(&self, instance: usize, plan: Plan) -> usize {
        let transactions = &mut self.history.lock().transactions;
        transactions.push(Transaction { instance, plan, records: Vec::new(), consumed: None, ending: Ending::Left });
        transactions.len() - 1
    }

    /// The next record of a transaction, for `partition`.
    pub fn send(&self, transaction: usize, partition: usize) -> RecordId {
        let records = &mut self.history.lock().transactions[transaction].records;
        records.push(Sent { partition, offset: None });
        RecordId { transaction, number: records.len() - 1 }
    }

    /// Removes the transaction's last record, which was not sent.
    pub fn take_back(&self, id: RecordId) {
        self.history.lock().transactions[id.transaction].records.truncate(id.number);
    }

    pub fn delivered(&self, id: RecordId, offset: i64) {
        self.history.lock().transactions[id.transaction].records[id.number].offset = Some(offset);
    }

    pub fn are_delivered(&self, transaction: usize) -> bool {
        self.history.lock().transactions[transaction].records.iter().all(|sent| sent.offset.is_some())
    }

    pub fn is_any_delivered(&self, transaction: usize) -> bool {
        self.history.lock().transactions[transaction].records.iter().any(|sent| sent.offset.is_some())
    }

    pub fn consume(&self, transaction: usize, consumed: Consumed) {
        self.history.lock().transactions[transaction].consumed = Some(consumed);
    }

    pub fn end(&self, transaction: usize, ending: Ending) {
        self.history.lock().transactions[transaction].ending = ending;
    }

    /// Counts a transaction as finished.
    pub fn over(&self) {
        self.ended.fetch_add(1, Ordering::Relaxed);
    }

    pub fn look(&self, begin: u64, at: Observed) {
        let end = self.tick();
        self.history.lock().looks.push(Observation { begin, end, at });
    }

    pub fn follow(&self, follower: Follower) {
        self.history.lock().followers.push(follower);
    }

    pub fn ended(&self) -> u64 {
        self.ended.load(Ordering::Relaxed)
    }

    pub fn kinds(&self) -> Kinds {
        Kinds::of(&self.history.lock())
    }

    /// Takes the history recorded so far.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.history.lock())
    }
}
