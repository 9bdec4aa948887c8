//! Removes from the value of a record what its row already has, and puts it back. A stored table keeps both the row and
//! the last record of each key, and this avoids storing each value twice.
//!
//! Take the value `{"id":7,"price":"1.50","note":"x"}` in a table with the columns `id` and `price`. Its *template* is:
//!
//! ```text
//! text `{"id":` · column 1 as JSON · text `,"price":` · column 2 quoted · literal
//! ```
//!
//! Most records of a topic have the same template, so it is stored once. The *packed* value is the number of the
//! template, followed by the literals, here `,"note":"x"}`. For a record of a source or of SQL, that is usually one byte.
//!
//! Invariants:
//! - A column replaces a part of the value only if printing it has given exactly those bytes. So a value is restored
//!   byte for byte, except that a change event keeps only its fields `op`, `after` and `schema`.
//! - A template outlasts its records, also erased ones. So its texts are only punctuation, the names of declared fields,
//!   and schemas.

use bytes::{BufMut, Bytes, BytesMut};
use daybook_dataflow::{DataflowError, varint};
use daybook_kv::{KvTable, TablesBatch, TablesError};
use daybook_types::ColumnId;
use daybook_value::Cells;
use hashbrown::HashMap;

use super::notation::Notation;
use crate::table::ValueParts;

/// The first byte of each step of a template. Higher ones are notations.
const TEXT: u8 = 0;
const LITERAL: u8 = 1;
const FIRST_NOTATION: u8 = 2;

/// In place of a number: the packed value contains its template.
const UNNUMBERED: usize = 0;
/// All templates are in memory. A producer that varies the order of its fields can cause any number of them.
const TEMPLATES_BYTES_MAX: usize = 256 * 1024;

/// The values of some rows, by column.
pub(super) type ColumnCells = [(ColumnId, Cells)];

/// The templates of one table.
#[derive(Default)]
pub(super) struct Templates {
    table: Option<KvTable>,
    /// The first has the number 1.
    all: Vec<Bytes>,
    numbers: HashMap<Bytes, usize>,
    committed: usize,
    bytes: usize,
    draft: Draft,
}

/// The value that is being packed. Its buffers are used again.
#[derive(Default)]
struct Draft {
    template: Vec<u8>,
    literals: Vec<u8>,
    printed: BytesMut,
    /// For each column, the notation that has matched last. It also matches NULL, so NULLs need no further templates.
    notations: Vec<Notation>,
}

pub(super) struct PackedValue {
    pub bytes: Bytes,
    /// Whether the value can have a field that no column reads.
    pub has_other_fields: bool,
}

impl Templates {
    pub fn open(table: Option<KvTable>) -> Result<Self, TablesError> {
        let mut templates = Self::default();
        for entry in table.iter().flat_map(|table| table.scan(&[])) {
            templates.add(Bytes::copy_from_slice(&entry?.1));
        }
        Ok(Self { table, committed: templates.all.len(), ..templates })
    }

    /// Packs `value` with the help of one row of `cells`, which has the columns of the table in their order.
    pub fn pack(&mut self, value: &[u8], parts: &ValueParts, cells: &ColumnCells, row: usize) -> PackedValue {
        let has_other_fields = self.draft.describe(value, parts, cells, row);

        let number = match self.numbers.get(&self.draft.template[..]) {
            Some(number) => *number,
            None if self.bytes + self.draft.template.len() > TEMPLATES_BYTES_MAX => UNNUMBERED,
            None => self.add(Bytes::copy_from_slice(&self.draft.template)),
        };

        let mut packed = Vec::with_capacity(1 + self.draft.literals.len());
        varint::put_unsigned(&mut packed, number as u128);
        if number == UNNUMBERED {
            varint::put_bytes(&mut packed, &self.draft.template);
        }
        packed.extend_from_slice(&self.draft.literals);
        PackedValue { bytes: packed.into(), has_other_fields }
    }

    /// Restores a value. `cells` must be sorted by id. The fields of the columns that it lacks become null.
    pub fn unpack(&self, packed: &[u8], cells: &ColumnCells, row: usize) -> Result<Bytes, DataflowError> {
        self.fill(packed, cells, row).ok_or(DataflowError::Malformed)
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        for (number, template) in (1_u32..).zip(&self.all).skip(self.committed) {
            batch.put(table, &number.to_be_bytes(), &template[..])?;
        }
        self.committed = self.all.len();
        Ok(())
    }

    fn add(&mut self, template: Bytes) -> usize {
        self.bytes += template.len();
        self.all.push(template.clone());
        self.numbers.insert(template, self.all.len());
        self.all.len()
    }

    fn fill(&self, mut packed: &[u8], cells: &ColumnCells, row: usize) -> Option<Bytes> {
        let mut template = match usize::try_from(varint::take_unsigned(&mut packed)?).ok()? {
            UNNUMBERED => varint::take_bytes(&mut packed)?,
            number => &self.all.get(number - 1)?[..],
        };

        let mut out = BytesMut::with_capacity(2 * template.len() + packed.len());
        while let Some(step) = template.split_off_first() {
            match *step {
                TEXT => out.put_slice(varint::take_bytes(&mut template)?),
                LITERAL => out.put_slice(varint::take_bytes(&mut packed)?),
                notation => {
                    let notation = Notation::ALL.get(usize::from(notation - FIRST_NOTATION))?;
                    let id = ColumnId(varint::take_unsigned(&mut template)?.try_into().ok()?);
                    match cells.binary_search_by_key(&id, |(id, _)| *id) {
                        Ok(at) => notation.write(&mut out, &cells[at].1, row).ok()?,
                        Err(_) => out.put_slice(b"null"),
                    }
                }
            }
        }
        Some(out.freeze())
    }
}

impl Draft {
    /// Makes the template and the literals of `value`. Returns whether it can have other fields.
    fn describe(&mut self, value: &[u8], parts: &ValueParts, cells: &ColumnCells, row: usize) -> bool {
        self.template.clear();
        self.literals.clear();
        self.notations.resize(cells.len(), Notation::Json);
        self.text(&parts.opening);

        let mut has_other_fields = false;
        let mut end = parts.row.start;
        for (range, column) in &parts.fields {
            // Two columns can read the same bytes.
            let Some(before) = value.get(end..range.start) else { continue };
            if is_label(before) {
                self.text(before);
            } else {
                self.literal(before);
                has_other_fields = true;
            }

            self.field(&value[range.clone()], *column, cells, row);
            end = range.end;
        }

        let rest = &value[end..parts.row.end];
        if matches!(rest.trim_ascii(), b"}" | b"{}") {
            self.text(rest);
        } else {
            self.literal(rest);
            has_other_fields = true;
        }
        self.text(parts.closing);
        has_other_fields
    }

    fn field(&mut self, json: &[u8], column: usize, cells: &ColumnCells, row: usize) {
        let (id, cells) = &cells[column];
        let last = self.notations[column];
        if !self.prints(json, last, cells, row) {
            let mut others = Notation::ALL.into_iter().filter(|other| *other != last && other.suits(cells));
            match others.find(|other| self.prints(json, *other, cells, row)) {
                Some(found) => self.notations[column] = found,
                None => return self.literal(json),
            }
        }

        self.template.push(FIRST_NOTATION + self.notations[column] as u8);
        varint::put_unsigned(&mut self.template, id.0.into());
    }

    fn prints(&mut self, json: &[u8], notation: Notation, cells: &Cells, row: usize) -> bool {
        self.printed.clear();
        notation.write(&mut self.printed, cells, row).is_ok() && self.printed[..] == *json
    }

    fn text(&mut self, text: &[u8]) {
        if !text.is_empty() {
            self.template.push(TEXT);
            varint::put_bytes(&mut self.template, text);
        }
    }

    fn literal(&mut self, bytes: &[u8]) {
        self.template.push(LITERAL);
        varint::put_bytes(&mut self.literals, bytes);
    }
}

/// Whether the JSON before a value is only its name, as in `, "price": `.
fn is_label(json: &[u8]) -> bool {
    let [b'{' | b',', quoted @ .., b':'] = json.trim_ascii() else { return false };
    matches!(quoted.trim_ascii(), [b'"', name @ .., b'"'] if !name.contains(&b'"'))
}
