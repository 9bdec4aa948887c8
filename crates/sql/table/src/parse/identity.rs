//! Reads the declarations of identity and serial columns.
//!
//! ```sql
//! SMALLSERIAL | SERIAL | BIGSERIAL
//! | type GENERATED {ALWAYS | BY DEFAULT} AS IDENTITY
//!     [([START [WITH] n] [INCREMENT [BY] n] [MINVALUE n] [MAXVALUE n] [CACHE n] [NO {MINVALUE | MAXVALUE | CYCLE}])]
//! ```

use datafusion::arrow::datatypes::DataType;
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use daybook_text::{SqlError, Token, TokenCursor};

use crate::definition::{Column, ColumnIdentity, Generation};

#[derive(Default)]
struct Options {
    start: Option<i64>,
    increment: Option<i64>,
    min: Option<i64>,
    max: Option<i64>,
}

/// If a serial type follows, reads it and returns its integer type.
pub(super) fn read_serial(cursor: &mut TokenCursor<'_>) -> Option<SqlType> {
    let types = [
        (["SMALLSERIAL", "SERIAL2"], SqlType::SmallInt(None)),
        (["SERIAL", "SERIAL4"], SqlType::Int(None)),
        (["BIGSERIAL", "SERIAL8"], SqlType::BigInt(None)),
    ];
    types.into_iter().find(|(names, _)| cursor.accept_any(names)).map(|(_, integer)| integer)
}

pub(super) fn serial(column: &Column) -> Result<ColumnIdentity, SqlError> {
    Options::default().complete(Generation::Serial, column)
}

/// Reads what follows `GENERATED`.
pub(super) fn read(cursor: &mut TokenCursor<'_>, column: &Column) -> Result<ColumnIdentity, SqlError> {
    if column.identity.is_some() {
        return Err(SqlError::syntax(format!("multiple identity specifications for column \"{}\"", column.name)));
    }

    let generation = if cursor.accept(&["BY", "DEFAULT"]) {
        Generation::ByDefault
    } else {
        cursor.expect("ALWAYS").map(|()| Generation::Always)?
    };
    cursor.expect("AS")?;
    if !cursor.accept(&["IDENTITY"]) {
        return Err(
            SqlError::unsupported("a column cannot be generated from an expression").with_hint("compute it in a view")
        );
    }

    let mut options = Options::default();
    if cursor.accept_token(&Token::LParen) {
        while !cursor.accept_token(&Token::RParen) {
            options.read_one(cursor)?;
        }
    }
    options.complete(generation, column)
}

impl Options {
    fn read_one(&mut self, cursor: &mut TokenCursor<'_>) -> Result<(), SqlError> {
        if ["MINVALUE", "MAXVALUE", "CYCLE"].into_iter().any(|word| cursor.accept(&["NO", word])) {
            return Ok(());
        }
        if cursor.sees(&["CYCLE"]) {
            return Err(SqlError::unsupported("an identity column cannot have CYCLE").with_hint("use bigint"));
        }

        // `CACHE` is accepted and ignored, because each statement reserves exactly the values that it needs.
        let mut cache = None;
        let option = if cursor.accept(&["START", "WITH"]) || cursor.accept(&["START"]) {
            &mut self.start
        } else if cursor.accept(&["INCREMENT", "BY"]) || cursor.accept(&["INCREMENT"]) {
            &mut self.increment
        } else if cursor.accept(&["MINVALUE"]) {
            &mut self.min
        } else if cursor.accept(&["MAXVALUE"]) {
            &mut self.max
        } else if cursor.accept(&["CACHE"]) {
            &mut cache
        } else {
            return Err(cursor.unexpected("START, INCREMENT, MINVALUE, MAXVALUE or CACHE"));
        };
        *option = Some(cursor.integer().ok_or_else(|| cursor.unexpected("a whole number"))?);
        Ok(())
    }

    /// Adds PostgreSQL's defaults.
    fn complete(self, generation: Generation, column: &Column) -> Result<ColumnIdentity, SqlError> {
        let (lowest, highest): (i64, i64) = match column.data_type {
            DataType::Int16 => (i16::MIN.into(), i16::MAX.into()),
            DataType::Int32 => (i32::MIN.into(), i32::MAX.into()),
            DataType::Int64 => (i64::MIN, i64::MAX),
            _ => return Err(SqlError::invalid_parameter("identity column type must be smallint, integer, or bigint")),
        };

        let increment = self.increment.unwrap_or(1);
        let min = self.min.unwrap_or(if increment > 0 { 1 } else { lowest });
        let max = self.max.unwrap_or(if increment > 0 { highest } else { -1 });
        let start = self.start.unwrap_or(if increment > 0 { min } else { max });

        let fault = if increment == 0 {
            "INCREMENT must not be zero".to_owned()
        } else if min < lowest || max > highest || min >= max {
            format!("MINVALUE ({min}) must be less than MAXVALUE ({max}), and both must fit the type of the column")
        } else if !(min..=max).contains(&start) {
            format!("START ({start}) must be between MINVALUE ({min}) and MAXVALUE ({max})")
        } else {
            return Ok(ColumnIdentity { generation, start, increment, min, max });
        };
        Err(SqlError::invalid_parameter(fault))
    }
}
