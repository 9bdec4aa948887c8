//! Converts text from the character set of its MySQL column to UTF-8. The binlog has the bytes as they are stored, but
//! records are JSON.
//!
//! The servers' character sets differ from the standards of the same names, and from each other. So the table of each
//! one that is not a form of Unicode is read from the server, when a column first needs it.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_connector_api::source::CaptureError;

use crate::connection::{Connection, Flavor};

/// What the server returns for a code without a character.
const UNKNOWN: char = '?';

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Charset {
    Binary,
    Utf8,
    Utf16(ByteOrder),
    Utf32,
    /// The characters by their bytes, read as a big-endian number.
    Mapped(Widths, Arc<HashMap<u32, char>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ByteOrder {
    Big,
    Little,
}

/// How the first bytes of a character determine its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Widths {
    Single,
    Double,
    ShiftJis,
    EucJp,
    Gb18030,
}

/// The character sets of one server.
#[derive(Debug, Default)]
pub(crate) struct Charsets {
    names_by_collation: HashMap<usize, String>,
    mapped: HashMap<String, Charset>,
}

impl Charsets {
    pub async fn of_collation(&mut self, connection: &mut Connection, id: usize) -> Result<Charset, CaptureError> {
        if self.names_by_collation.is_empty() {
            // Since MariaDB 10.10, a collation can have one id for each of several character sets.
            let has_shared = connection.flavor == Flavor::MariaDb && connection.version() >= (10, 10);
            let table = if has_shared { "COLLATION_CHARACTER_SET_APPLICABILITY" } else { "COLLATIONS" };
            let rows =
                connection.rows(&format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{table}")).await?;
            self.names_by_collation =
                rows.into_iter().filter_map(|[id, name]| Some((id.parse().ok()?, name))).collect();
        }

        let unknown =
            || CaptureError::new(format!("the binlog uses the collation {id}, which the server does not list"));
        let name = self.names_by_collation.get(&id).ok_or_else(unknown)?.clone();
        self.named(connection, &name).await
    }

    pub async fn named(&mut self, connection: &mut Connection, name: &str) -> Result<Charset, CaptureError> {
        let widths = match name {
            "" | "binary" => return Ok(Charset::Binary),
            "utf8" | "utf8mb3" | "utf8mb4" => return Ok(Charset::Utf8),
            "ucs2" | "utf16" => return Ok(Charset::Utf16(ByteOrder::Big)),
            "utf16le" => return Ok(Charset::Utf16(ByteOrder::Little)),
            "utf32" => return Ok(Charset::Utf32),
            "big5" | "euckr" | "gb2312" | "gbk" => Widths::Double,
            "cp932" | "sjis" => Widths::ShiftJis,
            "eucjpms" | "ujis" => Widths::EucJp,
            "gb18030" => Widths::Gb18030,
            _ => Widths::Single,
        };
        if let Some(known) = self.mapped.get(name) {
            return Ok(known.clone());
        }

        let bytes = (1..256).fold("SELECT 0".to_owned(), |query, byte| format!("{query} UNION ALL SELECT {byte}"));
        let query = format!(
            "WITH bytes(n) AS ({bytes}), codes(code) AS ({})
             SELECT code, CONVERT(CHAR(code USING {name}) USING utf8mb4) AS text FROM codes HAVING text IS NOT NULL",
            widths.codes()
        );
        let rows = connection.rows(&query).await?;
        let characters = rows.iter().filter_map(|[code, text]| Some((code.parse().ok()?, text.parse().ok()?)));

        let charset = Charset::Mapped(widths, Arc::new(characters.collect()));
        self.mapped.insert(name.to_owned(), charset.clone());
        Ok(charset)
    }
}

impl Charset {
    /// Appends the text as UTF-8, or the unchanged bytes of a binary string.
    pub fn decode(&self, mut text: &[u8], out: &mut Vec<u8>) {
        let mut push =
            |c: Option<char>| out.extend_from_slice(c.unwrap_or(UNKNOWN).encode_utf8(&mut [0; 4]).as_bytes());
        match self {
            Self::Binary | Self::Utf8 => out.extend_from_slice(text),
            Self::Utf16(order) => {
                let unit = if *order == ByteOrder::Big { u16::from_be_bytes } else { u16::from_le_bytes };
                char::decode_utf16(text.as_chunks().0.iter().copied().map(unit)).for_each(|c| push(c.ok()));
            }
            Self::Utf32 => text.as_chunks().0.iter().for_each(|code| push(char::from_u32(u32::from_be_bytes(*code)))),
            Self::Mapped(widths, characters) => {
                while let Some(bytes) = text.split_off(..widths.of_first(text)) {
                    let code = bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte));
                    push(characters.get(&code).copied().or_else(|| supplementary_gb18030(bytes)));
                }
            }
        }
    }
}

impl Widths {
    fn of_first(self, text: &[u8]) -> usize {
        match (self, text) {
            (Self::Single, _) | (Self::ShiftJis, [0xa0..=0xdf, ..]) => 1,
            (Self::Gb18030, [0x81..=0xff, b'0'..=b'9', _, _, ..]) => 4,
            (Self::EucJp, [0x8f, _, _, ..]) => 3,
            (_, [0x81..=0xff, _, ..]) => 2,
            _ => 1,
        }
    }

    /// A query for all codes that can be valid.
    fn codes(self) -> String {
        const ONE: &str = "SELECT n FROM bytes";
        const TWO: &str = "SELECT a.n << 8 | b.n FROM bytes a, bytes b WHERE a.n > 128 AND b.n >= 64";
        const THREE: &str = "SELECT 143 << 16 | a.n << 8 | b.n FROM bytes a, bytes b WHERE a.n > 160 AND b.n > 160";
        const FOUR: &str = "SELECT a.n << 24 | b.n << 16 | c.n << 8 | d.n FROM bytes a, bytes b, bytes c, bytes d
            WHERE a.n BETWEEN 129 AND 132 AND b.n BETWEEN 48 AND 57 AND c.n > 128 AND d.n BETWEEN 48 AND 57";

        let parts: &[&str] = match self {
            Self::Single => &[ONE],
            Self::Double | Self::ShiftJis => &[ONE, TWO],
            Self::EucJp => &[ONE, TWO, THREE],
            Self::Gb18030 => &[ONE, TWO, FOUR],
        };
        parts.join(" UNION ALL ")
    }
}

/// GB 18030 numbers the characters from U+10000 in order.
fn supplementary_gb18030(bytes: &[u8]) -> Option<char> {
    let [a @ 0x90..=0xff, b @ b'0'..=b'9', c @ 0x81..=0xff, d @ b'0'..=b'9'] = *bytes else { return None };
    let [a, b, c, d] = [a - 0x90, b - b'0', c - 0x81, d - b'0'].map(u32::from);
    char::from_u32(0x10000 + ((a * 10 + b) * 126 + c) * 10 + d)
}
