//! The text of a statement without its constants, as `pg_stat_statements` and the log of slow statements show it.
//!
//! A constant can be a secret or personal data, and statements that differ only in constants should be counted together.
//!
//! ```text
//! SELECT * FROM t /* Ann */ WHERE name = 'Ann' AND id IN (1, 2, 3)
//! SELECT * FROM t WHERE name = $1 AND id IN ($2 /*, ... */)
//! ```
//!
//! This file does not split the text. It gets the tokens that were used to run the statement, so it cannot take a part of a
//! string for a name.

use std::fmt::Write;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

/// A longer text is cut. Its id still depends on all of it.
const TEXT_BYTES_MAX: usize = 4096;
/// Finding the end of a list reads all its tokens. To limit that work, lists inside more brackets keep all their items.
const LIST_DEPTH_MAX: usize = 16;
/// Follows the first item of a list that has more.
const MORE_ITEMS: &str = " /*, ... */";

/// A statement without constants and comments.
#[derive(Debug)]
pub struct Normalized {
    pub text: String,
    /// The hash of the text. It is the same on all members.
    pub id: i64,
}

/// The tokens of one statement, without spaces and comments.
struct Tokens<'a> {
    text: &'a str,
    ranges: &'a [Range<usize>],
}

impl Normalized {
    /// Wraps a `text` that already has no constants.
    pub fn new(mut text: String) -> Self {
        let id = xxh3_64(text.as_bytes()).cast_signed();
        if text.len() > TEXT_BYTES_MAX {
            text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        }
        Self { text, id }
    }

    /// `ranges` has the bytes of each token of the statement in `text`.
    pub(crate) fn of(text: &str, ranges: &[Range<usize>]) -> Self {
        let tokens = Tokens { text, ranges };
        let generated_name = tokens.generated_name();
        let set_value = tokens.set_value();

        let mut out = String::with_capacity(text.len().min(TEXT_BYTES_MAX));
        let mut constants = 0;
        // The omitted items of the lists whose first item is being written. The innermost list is last.
        let mut omitted: Vec<Range<usize>> = Vec::new();
        let mut depth = 0_usize;
        let mut at = 0;
        while at < ranges.len() && set_value.is_none_or(|value| at <= value) {
            if let Some(items) = omitted.pop_if(|items| items.start <= at) {
                out.push_str(MORE_ITEMS);
                at = at.max(items.end);
                continue;
            }

            if at > 0 && ranges[at - 1].end < ranges[at].start {
                out.push(' ');
            }
            if tokens.is_constant(at) || [generated_name, set_value].contains(&Some(at)) {
                constants += 1;
                let _ = write!(out, "${constants}");
            } else {
                out.push_str(tokens.get(at));
            }
            match tokens.get(at) {
                "(" | "[" => depth += 1,
                ")" | "]" => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth <= LIST_DEPTH_MAX {
                omitted.extend(tokens.later_items(at));
            }
            at += 1;
        }
        Self::new(out)
    }
}

impl Tokens<'_> {
    /// Empty after the last token.
    fn get(&self, at: usize) -> &str {
        self.ranges.get(at).map_or("", |range| &self.text[range.clone()])
    }

    fn is(&self, at: usize, keywords: &[&str]) -> bool {
        let token = self.get(at);
        keywords.iter().any(|keyword| token.eq_ignore_ascii_case(keyword))
    }

    /// Parameters count as constants, so that a statement has the same text whether or not it is prepared.
    fn is_constant(&self, at: usize) -> bool {
        match self.get(at).as_bytes() {
            [b'"', ..] => false,
            [b'0'..=b'9' | b'$', ..] | [b'.', _, ..] => true,
            _ if self.is(at, &["TRUE", "FALSE"]) => !self.is(at.saturating_sub(1), &["IS", "NOT"]),
            // A string can have a prefix, as in `E'…'`.
            token => token.iter().any(|byte| matches!(byte, b'\'' | b'"')),
        }
    }

    /// Drivers give each cursor, savepoint and prepared statement a new name, which would make a new entry each time.
    fn generated_name(&self) -> Option<usize> {
        let last = self.ranges.len().checked_sub(1)?;
        let is_rollback_to = self.is(0, &["ROLLBACK"]) && (self.is(1, &["TO"]) || self.is(2, &["TO"]));
        if is_rollback_to || self.is(0, &["SAVEPOINT", "RELEASE", "DEALLOCATE", "CLOSE"]) {
            return Some(last);
        }
        self.is(0, &["DECLARE", "PREPARE"]).then_some(1)
    }

    /// Where the value of a SET begins. It can be written without quotes.
    fn set_value(&self) -> Option<usize> {
        if !self.is(0, &["SET"]) {
            return None;
        }
        (0..self.ranges.len()).find(|at| self.is(*at, &["=", "TO"])).map(|at| at + 1)
    }

    /// If the token at `at` opens the rows of VALUES, or a list of constants: the tokens of all items after the first.
    fn later_items(&self, at: usize) -> Option<Range<usize>> {
        let before = at.checked_sub(1).filter(|_| matches!(self.get(at), "(" | "["))?;
        if self.is(before, &["VALUES"]) {
            let start = self.closing(at) + 1;
            let mut end = start;
            while self.get(end) == "," && self.get(end + 1) == "(" {
                end = self.closing(end + 1) + 1;
            }
            return (start < end).then_some(start..end);
        }

        // The list of `(a, b) IN ((1, 2), (3, 4))` has rows.
        let first = at + 1 + usize::from(matches!(self.get(at + 1), "-" | "("));
        if !self.is(before, &["IN", "ARRAY"]) || !self.is_constant(first) {
            return None;
        }
        let comma = self.first_inside(at, |token| token == ",");
        (self.get(comma) == ",").then(|| comma..self.closing(at))
    }

    fn closing(&self, opening: usize) -> usize {
        self.first_inside(opening, |_| false)
    }

    /// The first wanted token that is directly inside the bracket at `opening`, or else the end of that bracket.
    fn first_inside(&self, opening: usize, is_wanted: impl Fn(&str) -> bool) -> usize {
        let mut depth = 0_usize;
        for at in opening + 1..self.ranges.len() {
            match self.get(at) {
                "(" | "[" => depth += 1,
                ")" | "]" if depth == 0 => return at,
                ")" | "]" => depth -= 1,
                token if depth == 0 && is_wanted(token) => return at,
                _ => {}
            }
        }
        self.ranges.len()
    }
}
