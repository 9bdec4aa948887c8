//! Decodes the *table map*, the binlog event that describes a table before its changed rows.
//!
//! The rows are only bytes, and their table may have been altered since. With `binlog_row_metadata = FULL`, this event
//! has the names, types, character sets and key that the table had at that time. So the source can decode old rows
//! without knowing the table's history.

use std::collections::HashMap;

use daybook_connector_statements::source::TableName;

use crate::binlog_bytes::{Input, Malformed};
use crate::charset::Charset;
use crate::connection::Flavor;
use crate::types_and_values::{ColumnType, type_code as code};

// The optional fields. The field after one with a default collation lists the collation of each column instead.
const SIGNEDNESS: u8 = 1;
const DEFAULT_COLLATION: u8 = 2;
const NAMES: u8 = 4;
const SET_LABELS: u8 = 5;
const ENUM_LABELS: u8 = 6;
const KEY: u8 = 8;
const KEY_WITH_PREFIXES: u8 = 9;
const DEFAULT_LABEL_COLLATION: u8 = 10;

#[derive(Debug)]
pub(crate) struct TableMap<'a> {
    pub name: TableName,
    columns: Input<'a>,
}

#[derive(Debug)]
pub(crate) struct MappedColumn {
    pub name: String,
    pub is_key: bool,
    /// If there is one, the type is incomplete until `set_charset` is called.
    pub collation: Option<usize>,
    pub column_type: ColumnType,
}

impl<'a> TableMap<'a> {
    /// Reads the table's name from a table map event, and keeps its columns undecoded. `definition` is the event after
    /// the table's id and the flags.
    pub fn parse(definition: &'a [u8]) -> Result<Self, Malformed> {
        let mut input = Input(definition);
        let mut name = || {
            let name = String::from_utf8_lossy(input.string(1)?).into_owned();
            input.byte().map(|_| name)
        };
        Ok(Self { name: TableName { schema: name()?, table: name()? }, columns: input })
    }

    /// Decodes the descriptions of the columns. Returns `None` if the event was written without full metadata.
    pub fn columns(&self, flavor: Flavor) -> Result<Option<Vec<MappedColumn>>, Malformed> {
        let mut input = self.columns;
        let codes = input.packed_string()?;
        let parameters = Input(input.packed_string()?);
        input.take(codes.len().div_ceil(8))?;

        let mut metadata = Metadata { flavor, parameters, fields: HashMap::new(), counts: HashMap::new() };
        while !input.is_empty() {
            metadata.fields.insert(input.byte()?, Input(input.packed_string()?));
        }
        if metadata.field(NAMES).is_empty() {
            return Ok(None);
        }

        let mut columns = codes.iter().map(|code| metadata.column(*code)).collect::<Result<Vec<_>, _>>()?;
        for field in [KEY, KEY_WITH_PREFIXES] {
            let key = metadata.field(field);
            while !key.is_empty() {
                columns.get_mut(key.packed()?).ok_or(Malformed("a key column does not exist"))?.is_key = true;
                if field == KEY_WITH_PREFIXES {
                    key.packed()?;
                }
            }
        }
        Ok(Some(columns))
    }
}

impl MappedColumn {
    pub fn set_charset(&mut self, found: Charset) {
        match &mut self.column_type {
            ColumnType::String { charset, .. } | ColumnType::Enum { charset, .. } | ColumnType::Set { charset, .. } => {
                *charset = found;
            }
            ColumnType::FixedBinary { bytes } if found != Charset::Binary => {
                self.column_type =
                    ColumnType::String { prefix: prefix_for(*bytes), charset: found, is_compressed: false };
            }
            _ => {}
        }
    }
}

/// Each field has entries only for the columns that it concerns, in their order.
struct Metadata<'a> {
    flavor: Flavor,
    parameters: Input<'a>,
    fields: HashMap<u8, Input<'a>>,
    /// How many columns have used each field.
    counts: HashMap<u8, usize>,
}

impl<'a> Metadata<'a> {
    fn column(&mut self, code: u8) -> Result<MappedColumn, Malformed> {
        let name = String::from_utf8_lossy(self.field(NAMES).packed_string()?).into_owned();
        let column_type = self.column_type(code)?;

        let collation = match column_type {
            _ if code == code::GEOMETRY && self.flavor == Flavor::MySql => None,
            ColumnType::String { .. } | ColumnType::FixedBinary { .. } => Some(self.collation(DEFAULT_COLLATION)?),
            ColumnType::Enum { .. } | ColumnType::Set { .. } => Some(self.collation(DEFAULT_LABEL_COLLATION)?),
            _ => None,
        };
        Ok(MappedColumn { name, is_key: false, collation, column_type })
    }

    fn column_type(&mut self, code: u8) -> Result<ColumnType, Malformed> {
        let has_sign =
            matches!(code, code::TINY..=code::DOUBLE | code::LONG_LONG | code::INT24 | code::YEAR | code::DECIMAL);
        let is_unsigned = has_sign && self.is_unsigned()?;
        let is_compressed = matches!(code, code::COMPRESSED_BLOB | code::COMPRESSED_VARCHAR);
        let string = |prefix| ColumnType::String { prefix, charset: Charset::Binary, is_compressed };

        let parameters = &mut self.parameters;
        Ok(match code {
            code::TINY => ColumnType::Integer { bytes: 1, is_unsigned },
            code::SHORT => ColumnType::Integer { bytes: 2, is_unsigned },
            code::INT24 => ColumnType::Integer { bytes: 3, is_unsigned },
            code::LONG => ColumnType::Integer { bytes: 4, is_unsigned },
            code::LONG_LONG => ColumnType::Integer { bytes: 8, is_unsigned },
            code::YEAR => ColumnType::Year,
            code::FLOAT => parameters.byte().map(|_| ColumnType::Float)?,
            code::DOUBLE => parameters.byte().map(|_| ColumnType::Double)?,
            code::JSON => parameters.byte().map(|_| ColumnType::Json)?,
            code::DECIMAL => ColumnType::Decimal { precision: parameters.byte()?, scale: parameters.byte()? },
            code::BIT => {
                ColumnType::Bit { bits: usize::from(parameters.byte()?) + usize::from(parameters.byte()?) * 8 }
            }
            code::DATE => ColumnType::Date,
            code::TIME => ColumnType::Time { digits: parameters.byte()? },
            code::DATETIME => ColumnType::Datetime { digits: parameters.byte()? },
            code::TIMESTAMP => ColumnType::Timestamp { digits: parameters.byte()? },
            code::VARCHAR | code::COMPRESSED_VARCHAR => string(prefix_for(parameters.little_endian(2)? as usize)),
            code::BLOB | code::COMPRESSED_BLOB | code::GEOMETRY | code::VECTOR => string(parameters.byte()?.into()),
            code::STRING => match (parameters.byte()?, usize::from(parameters.byte()?)) {
                (code::ENUM, bytes) => {
                    ColumnType::Enum { bytes, labels: self.labels(ENUM_LABELS)?, charset: Charset::Binary }
                }
                (code::SET, bytes) => {
                    ColumnType::Set { bytes, labels: self.labels(SET_LABELS)?, charset: Charset::Binary }
                }
                // Two inverted bits of the type extend the length.
                (high, low) => ColumnType::FixedBinary { bytes: usize::from(!high & 0x30) << 4 | low },
            },
            _ => return Err(Malformed("a column has an unknown or obsolete type")),
        })
    }

    fn is_unsigned(&mut self) -> Result<bool, Malformed> {
        let index = self.next_index(SIGNEDNESS);
        let bits = self.field(SIGNEDNESS).0.get(index / 8).ok_or(Malformed("a number column has no signedness"))?;
        Ok(bits & (0x80 >> (index % 8)) != 0)
    }

    fn collation(&mut self, default_field: u8) -> Result<usize, Malformed> {
        let mut field = *self.field(default_field);
        if field.is_empty() {
            return self.field(default_field + 1).packed();
        }

        let index = self.next_index(default_field);
        let default = field.packed()?;
        while !field.is_empty() {
            let column = field.packed()?;
            let collation = field.packed()?;
            if column == index {
                return Ok(collation);
            }
        }
        Ok(default)
    }

    fn labels(&mut self, field: u8) -> Result<Vec<Vec<u8>>, Malformed> {
        let field = self.field(field);
        (0..field.packed()?).map(|_| field.packed_string().map(<[u8]>::to_vec)).collect()
    }

    fn field(&mut self, field: u8) -> &mut Input<'a> {
        self.fields.entry(field).or_default()
    }

    fn next_index(&mut self, field: u8) -> usize {
        *self.counts.entry(field).and_modify(|count| *count += 1).or_default()
    }
}

fn prefix_for(bytes_max: usize) -> usize {
    if bytes_max < 256 { 1 } else { 2 }
}
