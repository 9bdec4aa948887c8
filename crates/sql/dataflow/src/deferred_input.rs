//! Input that an operator has left for later steps of its dataflow, because its output would not fit in memory. The
//! size of a step's input is limited, but that does not limit its output.
//!
//! A join of 10 MB of rows with 40 partners each has 800 MB of output. So the join stops when its output reaches the limit,
//! and *defers* the remaining rows in pieces. Each following step gives one piece to the last operator that has any, and
//! passes the output through the operators after it. The pieces are committed with the state, so the caller can store and
//! evict the result between two steps.
//!
//! Invariants:
//!
//! - An operator with deferred input gets no new input. So it holds at most the output of one step of its inputs.
//! - No piece retracts a row that a later piece inserts. So no count is negative between two steps, although a key can
//!   have both its old and its new row.
//! - Deferred rows can be older than the new watermarks, so their operator and all later ones use the previous watermarks.
//!
//! A *dataflow* is the list of operators (*nodes*) of a materialized view, and a *step* is one update of it. A `ZBatch`
//! has changed rows with *weights*: +1 inserts a row, and -1 retracts it. A *watermark* is the time before which a
//! table expects no more rows.

use daybook_kv::{KvTable, TablesBatch};

use crate::codec::{RowCodec, batch_of};
use crate::compile::{Node, NodeOperator};
use crate::lineage::Digest;
use crate::operator::source::SourceKind;
use crate::{DataflowError, ZBatch, varint};

/// Precedes the number of each stored piece.
const KEY_PREFIX: &[u8] = b"deferred";

/// Some rows of one input of an operator.
#[derive(Clone)]
pub(crate) struct Piece {
    /// The number of that input.
    pub input: usize,
    pub rows: ZBatch,
}

/// Tells an operator how much it should output in a step, and collects what it defers.
pub(crate) struct OutputLimit {
    pub bytes_max: usize,
    /// In the order in which they must be processed.
    pub deferred: Vec<Piece>,
}

/// The pieces of all operators.
#[derive(Default)]
pub(crate) struct DeferredInput {
    /// Each has the index of its node. These ascend, and the last piece is the next one.
    pieces: Vec<(usize, Piece)>,
    /// The number of pieces at the last commit.
    stored: usize,
    /// How many of those remain.
    unchanged: usize,
}

impl OutputLimit {
    pub const NONE: Self = Self { bytes_max: usize::MAX, deferred: Vec::new() };

    /// Defers the `rows` at `indices`, in pieces of `piece_rows`.
    pub fn defer(
        &mut self,
        input: usize,
        rows: &ZBatch,
        indices: &[usize],
        piece_rows: usize,
    ) -> Result<(), DataflowError> {
        for indices in indices.chunks(piece_rows.max(1)) {
            let (indices, weights) = indices.iter().map(|index| (*index as u32, rows.weights[*index])).unzip();
            self.deferred.push(Piece { input, rows: rows.take(indices, weights)? });
        }
        Ok(())
    }

    /// Defers the only input of an operator, if it has several rows and `output_bytes` is too much. Returns whether it did.
    pub fn divide(&mut self, rows: &ZBatch, output_bytes: usize) -> Result<bool, DataflowError> {
        if output_bytes <= self.bytes_max || rows.len() <= 1 {
            return Ok(false);
        }

        // Rows differ in size. With this margin, few pieces have to be divided again.
        let piece_rows = rows.len() / output_bytes.div_ceil(self.bytes_max.max(1)) / 2;
        self.defer(0, rows, &rows.insertions_first(), piece_rows).map(|()| true)
    }
}

impl DeferredInput {
    /// Returns `None` if the stored pieces do not fit `nodes`. Plans that share their state can differ in other operators.
    pub fn load(table: &KvTable, nodes: &[Node]) -> Result<Option<Self>, daybook_kv::TablesError> {
        let mut pieces = Vec::new();
        for entry in table.scan(KEY_PREFIX) {
            let Some(piece) = decode(&entry?.1, nodes) else { return Ok(None) };
            pieces.push(piece);
        }
        Ok(Some(Self { stored: pieces.len(), unchanged: pieces.len(), pieces }))
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Adds pieces of the node `at`, which are processed before all others.
    pub fn push(&mut self, at: usize, pieces: Vec<Piece>) {
        assert!(self.pieces.last().is_none_or(|(last, _)| *last <= at), "an operator has run before deferred input");
        self.pieces.extend(pieces.into_iter().rev().map(|piece| (at, piece)));
    }

    /// Takes the next piece, with the index of its node.
    pub fn pop(&mut self) -> Option<(usize, Piece)> {
        let next = self.pieces.pop();
        self.unchanged = self.unchanged.min(self.pieces.len());
        next
    }

    pub fn commit_into(
        &mut self,
        table: &KvTable,
        nodes: &[&Node],
        batch: &mut TablesBatch,
    ) -> Result<(), DataflowError> {
        for number in self.unchanged..self.stored.max(self.pieces.len()) {
            let key = [KEY_PREFIX, &(number as u64).to_be_bytes()[..]].concat();
            match self.pieces.get(number) {
                Some((at, piece)) => batch.put(table, &key, encode(*at, piece, nodes)?)?,
                None => batch.remove(table, &key)?,
            }
        }
        self.stored = self.pieces.len();
        self.unchanged = self.stored;
        Ok(())
    }
}

/// For each node, whether it may defer input.
pub(crate) fn deferring_nodes(nodes: &mut [Node]) -> Vec<bool> {
    // A *barrier* is the node above a row policy. It cancels a hidden row that a join adds and removes, and so must get
    // both in the same step. Neither it nor any node below it may defer.
    let mut may_defer = Vec::from_iter(nodes.iter().map(|node| node.barrier.is_none()));
    for (at, node) in nodes.iter().enumerate().rev() {
        if !may_defer[at] {
            node.inputs.iter().for_each(|input| may_defer[*input] = false);
        }
    }

    let mut has_keyed_source = false;
    for (at, node) in nodes.iter_mut().enumerate() {
        match &mut node.operator {
            NodeOperator::Source(source) => has_keyed_source |= matches!(source.kind, SourceKind::Keyed { .. }),
            NodeOperator::Other(operator) => {
                // A *keyed* source gets records that replace the row of a key. If an operator without state fails for
                // such a row, the failure is identified by that key. A piece lacks the key, so these operators may not
                // defer.
                may_defer[at] &= !(has_keyed_source && operator.states().is_empty());
                // A recursive query needs all rows of an iteration before it begins the next.
                if let Some(recursive) = operator.as_recursive() {
                    recursive.path.iter().for_each(|on_path| may_defer[*on_path] = false);
                }
            }
        }
    }
    may_defer
}

fn encode(at: usize, piece: &Piece, nodes: &[&Node]) -> Result<Vec<u8>, DataflowError> {
    let producer = nodes[nodes[at].inputs[piece.input]];
    let mut value = Vec::new();
    for number in [at as u128, piece.input as u128, meaning(producer, nodes[at])] {
        varint::put_unsigned(&mut value, number);
    }

    let encoded = RowCodec::of_schema(&producer.schema)?.encode(piece.rows.rows.columns())?;
    for (index, weight) in piece.rows.weights.iter().enumerate() {
        varint::put_signed(&mut value, (*weight).into());
        varint::put_bytes(&mut value, encoded.row(index));
    }
    Ok(value)
}

fn decode(mut value: &[u8], nodes: &[Node]) -> Option<(usize, Piece)> {
    let at = usize::try_from(varint::take_unsigned(&mut value)?).ok()?;
    let input = usize::try_from(varint::take_unsigned(&mut value)?).ok()?;
    let producer = &nodes[*nodes.get(at)?.inputs.get(input)?];
    if varint::take_unsigned(&mut value)? != meaning(producer, &nodes[at]) {
        return None;
    }

    let mut weights = Vec::new();
    let mut rows = Vec::new();
    while !value.is_empty() {
        weights.push(varint::take_i64(&mut value)?);
        rows.push(varint::take_bytes(&mut value)?);
    }
    let columns = RowCodec::of_schema(&producer.schema).ok()?.decode(rows).ok()?;
    let rows = batch_of(&producer.schema, columns, weights.len()).ok()?;
    Some((at, Piece { input, rows: ZBatch { rows, weights } }))
}

/// Identifies the rows of a piece, and what its operator computes from them. The *lineage* of a node is a hash of what
/// its rows mean, so a changed plan does not use the stored pieces.
fn meaning(producer: &Node, consumer: &Node) -> u128 {
    Digest::new("deferred", [producer, consumer].map(|node| node.lineage.stored(&node.schema))).0
}
