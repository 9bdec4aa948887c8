//! Search indexes. Each chunk has its own part of such an index, in its file.
//!
//! A chunk is immutable, so its index is written once, in sorted order, and is never behind. Later changes are in a patch,
//! which has an index too, or in a log in memory, which a search reads whole. An erasure deletes the file, and with it every
//! term. An index only narrows a scan, so a chunk without it gives the same rows.
//!
//! - `postings` lists the rows of each term, for words, trigrams, JSON and arrays.
//! - `nearest` finds the nearest vectors, exactly or in the graph of each chunk.

mod nearest;
mod postings;

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use datafusion::arrow::compute::take_record_batch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::PhysicalExpr;
use daybook_dataflow::evaluate_rows;
use daybook_function::{SearchTest, TermKind};
use daybook_query::comparable_form;
use daybook_search::Metric;
use daybook_types::codec::Codec;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

pub use self::nearest::Nearest;
use crate::column_cache::stored_types::with_type;
use crate::column_cache::summary::Extent;
use crate::column_cache::{CacheError, Chunk};

/// Change it with the parser, a stemmer, the terms or their encoding. All indexes are then built again.
const TERMS_VERSION: u32 = 1;
/// For each relation.
const KNOWN_BYTES_MAX: u64 = 16 << 20;

/// One column or expression of a `gin` or `hnsw` index.
#[derive(Debug)]
pub struct SearchIndex {
    /// Identifies it in the files. It does not depend on the names of columns.
    pub id: u64,
    pub kind: IndexedAs,
    /// After [`comparable_form`].
    pub value: Expr,
    /// The ascending positions of the columns that it uses, and their fields.
    columns: Vec<usize>,
    fields: SchemaRef,
    compiled: Arc<dyn PhysicalExpr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexedAs {
    Terms(TermKind),
    Graph(Metric),
}

/// Where a chunk has an index.
#[derive(Clone, Debug, Codec)]
pub(crate) struct IndexSummary {
    id: u64,
    /// The positions in the file from which it was computed.
    columns: Vec<usize>,
    /// Each has its first term. A graph is one block.
    blocks: Vec<(Vec<u8>, Extent)>,
}

/// The documents of the rows in the logs of a relation, by a hash of their texts. Each search would otherwise stem them again.
pub(crate) struct KnownDocuments(Cache<u128, Option<Arc<str>>, DocumentBytes>);

#[derive(Clone)]
struct DocumentBytes;

impl SearchIndex {
    /// `compiled` computes `value` from `columns` of `schema`. `plan` describes it without names.
    pub fn new(
        kind: IndexedAs,
        (value, plan): (Expr, &str),
        (schema, columns): (&Schema, Vec<usize>),
        compiled: Arc<dyn PhysicalExpr>,
    ) -> Result<Self> {
        let fields = Arc::new(schema.project(&columns)?);
        let types = Vec::from_iter(fields.fields().iter().map(|field| field.data_type()));
        let id = xxh3_64(format!("{TERMS_VERSION} {kind:?} {plan} {types:?}").as_bytes());
        Ok(Self { id, kind, value, columns, fields, compiled })
    }

    /// Whether a part of `condition` searches the indexed value.
    pub fn is_used_by(&self, condition: &Expr) -> bool {
        condition.exists(|part| Ok(SearchTest::of(part).is_some_and(|test| self.serves(&test)))).unwrap_or(false)
    }

    pub(crate) fn serves(&self, test: &SearchTest<'_>) -> bool {
        self.kind == IndexedAs::Terms(test.kind) && comparable_form(test.value.clone(), &self.fields) == self.value
    }

    /// False if a migration has moved or changed one of its columns.
    pub fn fits(&self, schema: &Schema) -> bool {
        self.columns.iter().zip(self.fields.fields()).all(|(at, own)| {
            schema
                .fields()
                .get(*at)
                .is_some_and(|field| field.name() == own.name() && field.data_type() == own.data_type())
        })
    }

    pub fn column_names(&self) -> Vec<&str> {
        self.fields.fields().iter().map(|field| field.name().as_str()).collect()
    }

    pub(crate) fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// `rows` has its columns. As in other indexes, a value that fails is NULL.
    pub(crate) fn values(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        let columns = rows.columns().iter().zip(self.fields.fields());
        let columns = columns.map(|(values, field)| with_type(values, field.data_type())).collect::<Result<_, _>>()?;
        Ok(evaluate_rows(&self.compiled, &RecordBatch::try_new(Arc::clone(&self.fields), columns)?)?.0)
    }

    /// Appends the index of these batches, which have all columns, to the `file` of their chunk.
    pub(crate) fn write(&self, batches: &[RecordBatch], file: &mut Vec<u8>) -> Result<IndexSummary, CacheError> {
        let values = batches.iter().map(|rows| self.values(&rows.project(&self.columns)?));
        let blocks = match self.kind {
            IndexedAs::Terms(kind) => postings::encode(kind, values)?,
            IndexedAs::Graph(metric) => vec![(Vec::new(), nearest::encode_graph(metric, values)?)],
        };

        let append = |(first_term, bytes): (Vec<u8>, Vec<u8>)| {
            file.extend(&bytes);
            (first_term, Extent::of(file, file.len() - bytes.len(), file.len()))
        };
        Ok(IndexSummary {
            id: self.id,
            columns: self.columns.clone(),
            blocks: blocks.into_iter().map(append).collect(),
        })
    }
}

impl IndexSummary {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.blocks[..]) + self.blocks.iter().map(|(term, _)| term.len()).sum::<usize>()
    }
}

impl Chunk {
    /// The size of its part of `index`. `None` if it has none.
    pub fn index_bytes(&self, index: &SearchIndex) -> Option<u64> {
        Some(self.index(index)?.blocks.iter().map(|(_, extent)| extent.length as u64).sum())
    }

    /// Whether it has these indexes, and no others.
    pub fn has_only(&self, indexes: &[Arc<SearchIndex>]) -> bool {
        let is_wanted = |own: &IndexSummary| indexes.iter().any(|index| index.id == own.id);
        indexes.iter().all(|index| self.index(index).is_some()) && self.summary().indexes.iter().all(is_wanted)
    }

    fn index(&self, index: &SearchIndex) -> Option<&IndexSummary> {
        let own = self.summary().indexes.iter().find(|own| own.id == index.id)?;
        let in_file = index.columns.iter().map(|column| self.position_in_file(*column));
        in_file.eq(own.columns.iter().copied().map(Some)).then_some(own)
    }
}

impl KnownDocuments {
    pub fn new() -> Self {
        Self(Cache::with_weighter(1024, KNOWN_BYTES_MAX, DocumentBytes))
    }

    /// Like [`SearchIndex::values`], for an index of lexemes.
    pub fn values(&self, index: &SearchIndex, rows: &RecordBatch) -> Result<ArrayRef> {
        if index.value.try_as_col().is_some() {
            return index.values(rows);
        }

        let fields = rows.columns().iter().map(|values| SortField::new(values.data_type().clone()));
        let encoded = RowConverter::new(fields.collect())?.convert_columns(rows.columns())?;
        let keys = Vec::from_iter(encoded.iter().map(|row| xxh3_128_with_seed(row.data(), index.id)));
        let mut documents = Vec::from_iter(keys.iter().map(|key| self.0.get(key)));

        let unknown =
            UInt32Array::from_iter_values((0..keys.len() as u32).filter(|row| documents[*row as usize].is_none()));
        let computed = index.values(&take_record_batch(rows, &unknown)?)?;
        daybook_account::for_process(|| {
            for (row, document) in unknown.values().iter().zip(computed.as_string::<i32>()) {
                let document = documents[*row as usize].insert(document.map(Arc::from));
                self.0.insert(keys[*row as usize], document.clone());
            }
        });
        Ok(Arc::new(StringArray::from_iter(documents.into_iter().map(Option::flatten))))
    }
}

impl Weighter<u128, Option<Arc<str>>> for DocumentBytes {
    fn weight(&self, _: &u128, document: &Option<Arc<str>>) -> u64 {
        (size_of::<(u128, Option<Arc<str>>)>() + document.as_deref().map_or(0, str::len)) as u64
    }
}
