//! An event as the HTTP API returns it to `daybook stream read` and `subscribe`, and how it is shown in one line. Its
//! data comes from other clients, so control characters are escaped before they reach the terminal.
//!
//! The *version* of an event counts within its stream, and its *position* orders it among all events.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use daybook_client::output::counted;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The fields shown in a table; `--json` prints all fields unchanged.
#[derive(Debug, Deserialize)]
pub struct Event {
    pub stream: Option<String>,
    pub version: Option<u64>,
    pub position: u64,
    #[serde(rename = "type")]
    pub event_type: String,
    pub content_type: String,
    data: Option<Box<RawValue>>,
    data_base64: Option<String>,
    pub tags: Vec<String>,
    pub time: Option<String>,
    pub recorded: String,
}

impl Event {
    pub fn of(json: &RawValue) -> anyhow::Result<Self> {
        Ok(serde_json::from_str(json.get())?)
    }

    /// When the event occurred: the time its writer gave, or else when it was recorded.
    pub fn time(&self) -> &str {
        self.time.as_deref().unwrap_or(&self.recorded)
    }

    /// The data as one line if it is text, otherwise its size and content type.
    pub fn data_line(&self) -> String {
        if let Some(json) = &self.data {
            return one_line(json.get());
        }
        let Some(bytes) = self.data_base64.as_ref().and_then(|text| BASE64.decode(text).ok()) else {
            return String::new();
        };
        match std::str::from_utf8(&bytes) {
            Ok(text) => one_line(text),
            Err(_) => {
                format!("<{} of {}>", counted(bytes.len() as u64, "byte"), self.content_type)
            }
        }
    }
}

/// Replaces each line break and the following indentation with one space. Escapes other control characters, which a
/// terminal could interpret.
fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for part in text.split(['\r', '\n']).map(str::trim).filter(|part| !part.is_empty()) {
        if !line.is_empty() {
            line.push(' ');
        }
        for character in part.chars() {
            match character.is_control() {
                true => line.extend(character.escape_default()),
                false => line.push(character),
            }
        }
    }
    line
}

pub fn base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Truncates the text to a maximum number of characters.
pub fn shortened(text: &str, length_max: usize) -> String {
    match text.char_indices().nth(length_max) {
        Some(_) => text.chars().take(length_max.saturating_sub(1)).chain(['…']).collect(),
        None => text.to_owned(),
    }
}
