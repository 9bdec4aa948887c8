//! Reads the options of `ts_headline`, such as `MaxWords=10, StartSel="<mark class=hit>"`.

use daybook_text::SqlError;

use crate::Result;
use crate::syntax::Reader;

/// A mark is repeated for each hit.
const MARK_BYTES_MAX: usize = 1000;

pub(super) struct Options {
    pub words_min: usize,
    pub words_max: usize,
    pub short_bytes_max: usize,
    pub fragments_max: usize,
    pub shows_all: bool,
    pub start_mark: String,
    pub stop_mark: String,
    pub delimiter: String,
}

impl Options {
    pub fn parse(text: &str) -> Result<Self> {
        let mut options = Self {
            words_min: 15,
            words_max: 35,
            short_bytes_max: 3,
            fragments_max: 0,
            shows_all: false,
            start_mark: "<b>".to_owned(),
            stop_mark: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
        };

        let is_separator = |char: char| char == ',' || char.is_whitespace();
        let mut reader = Reader::new("the options of a headline", text);
        while !reader.rest.trim_start_matches(is_separator).is_empty() {
            reader.take(is_separator);
            let name = reader.take(|char| char != '=' && !char.is_whitespace()).trim_matches('"');
            if !(reader.skip_spaces() && reader.accept("=") && reader.skip_spaces()) {
                return Err(reader.error());
            }
            let value = match ["\"", "'", "E'"].into_iter().find(|quote| reader.accept(quote)) {
                Some(opening) => quoted(&mut reader, opening.trim_start_matches('E'))?,
                None => reader.take(|char| !is_separator(char)).to_owned(),
            };
            options.set(name, value)?;
        }

        if !options.shows_all && !(1..options.words_max).contains(&options.words_min) {
            return Err(SqlError::invalid_parameter("MinWords must be positive, and less than MaxWords"));
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: String) -> Result<()> {
        let number =
            || value.parse().map_err(|_| SqlError::invalid_parameter(format!("{name} must be a number of at least 0")));
        match name.to_ascii_lowercase().as_str() {
            _ if value.len() > MARK_BYTES_MAX => {
                return Err(SqlError::invalid_parameter(format!("{name:.80} can have at most {MARK_BYTES_MAX} bytes")));
            }
            "minwords" => self.words_min = number()?,
            "maxwords" => self.words_max = number()?,
            "shortword" => self.short_bytes_max = number()?,
            "maxfragments" => self.fragments_max = number()?,
            "highlightall" => {
                self.shows_all = ["1", "on", "true", "t", "y", "yes"].contains(&&*value.to_ascii_lowercase())
            }
            "startsel" => self.start_mark = value,
            "stopsel" => self.stop_mark = value,
            "fragmentdelimiter" => self.delimiter = value,
            _ => return Err(SqlError::invalid_parameter(format!("unrecognized headline parameter: \"{name:.80}\""))),
        }
        Ok(())
    }
}

/// A quote within the value is doubled. In single quotes, so is a backslash.
fn quoted(reader: &mut Reader<'_>, quote: &str) -> Result<String> {
    let mut value = String::new();
    loop {
        value += reader.take(|char| !quote.contains(char));
        if !reader.accept(quote) {
            return Err(reader.error());
        }
        if !reader.accept(quote) {
            return Ok(if quote == "'" { value.replace("\\\\", "\\") } else { value });
        }
        value += quote;
    }
}
