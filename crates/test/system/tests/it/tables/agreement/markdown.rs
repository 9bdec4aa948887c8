//! Reads scenarios from Markdown.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::tables::database::Line;

/// The header and the sorted rows, or an error.
pub type Answer = Result<Vec<String>, String>;

pub struct Scenario {
    pub name: String,
    pub blocks: Vec<Block>,
}

/// A fenced code block.
pub struct Block {
    pub line: usize,
    /// The text after the opening fence.
    pub info: String,
    pub text: String,
}

pub fn scenarios(path: &Path) -> Vec<Scenario> {
    let file = path.file_name().unwrap().display();
    let text = std::fs::read_to_string(path).unwrap();
    let mut scenarios = vec![Scenario { name: file.to_string(), blocks: Vec::new() }];

    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        if let Some(heading) = text.strip_prefix("## ") {
            scenarios.push(Scenario { name: format!("{file}: {heading}"), blocks: Vec::new() });
        } else if let Some(info) = text.strip_prefix("```") {
            let content = lines.by_ref().take_while(|(text, _)| *text != "```");
            let text = content.flat_map(|(text, _)| [text, "\n"]).collect();
            scenarios.last_mut().unwrap().blocks.push(Block { line, info: info.to_owned(), text });
        }
    }

    scenarios.retain(|scenario| !scenario.blocks.is_empty());
    scenarios
}

pub fn statements(text: &str) -> impl Iterator<Item = &str> {
    text.split(";\n").map(str::trim).filter(|statement| !statement.is_empty())
}

/// `None` for an empty text.
pub fn answer(text: &str) -> Option<Answer> {
    if let Some(error) = text.strip_prefix("ERROR:") {
        return Some(Err(error.trim().to_owned()));
    }

    let row = |line: &str| line.split('|').map(str::trim).collect::<Vec<_>>().join(" | ");
    let mut rows: Vec<_> = text.lines().map(row).collect();
    rows.get_mut(1..)?.sort();
    Some(Ok(rows))
}

/// Reads `topic[/partition] [key] value`.
pub fn record(line: &str) -> (&str, Line) {
    let (target, rest) = line.split_once(' ').expect("a record has a topic and a value");
    let (topic, partition) = target.split_once('/').map_or((target, None), |(topic, index)| (topic, Some(index)));
    let (key, value) = match rest.trim().split_once(' ') {
        Some((key, value)) if !key.starts_with('{') => (Some(key.to_owned()), value.trim()),
        _ => (None, rest.trim()),
    };

    let partition = partition.map(|index| index.parse().unwrap());
    (topic, Line { key, value: (value != "null").then(|| with_times(value)), partition })
}

fn with_times(value: &str) -> String {
    let Some((before, after)) = value.split_once("$NOW") else { return value.to_owned() };
    let rest = after.trim_start_matches(|c: char| c.is_ascii_digit() || "+-".contains(c));
    let seconds: i64 = after[..after.len() - rest.len()].parse().unwrap_or(0);

    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    format!("{before}{}{}", now_ms + seconds * 1000, with_times(rest))
}
