//! Line editing: key handling and history.

use console::Key;

/// Maximum number of lines in the history.
pub const HISTORY_MAX: usize = 1000;

const CTRL_B: char = '\u{2}';
const CTRL_C: char = '\u{3}';
const CTRL_D: char = '\u{4}';
const CTRL_F: char = '\u{6}';
const CTRL_K: char = '\u{b}';
const CTRL_N: char = '\u{e}';
const CTRL_P: char = '\u{10}';
const CTRL_U: char = '\u{15}';
const CTRL_W: char = '\u{17}';

/// The result of a key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Edited,
    /// The line is ready.
    Entered,
    /// The line is discarded.
    Abandoned,
    /// There will be no more lines.
    Ended,
}

/// The line being edited.
#[derive(Debug, Default)]
pub struct Line {
    chars: Vec<char>,
    cursor: usize,
    /// Index of the history entry shown, and the input from before the history was opened.
    recalled: Option<(usize, Vec<char>)>,
}

impl Line {
    pub fn text(&self) -> String {
        self.chars.iter().collect()
    }

    pub fn before_cursor(&self) -> String {
        self.chars[..self.cursor].iter().collect()
    }

    pub fn after_cursor(&self) -> String {
        self.chars[self.cursor..].iter().collect()
    }

    pub fn press(&mut self, key: &Key, history: &[String]) -> Effect {
        match key {
            Key::Enter => return Effect::Entered,
            Key::CtrlC | Key::Char(CTRL_C) => return Effect::Abandoned,
            Key::Char(CTRL_D) if self.chars.is_empty() => return Effect::Ended,
            Key::Char(CTRL_D) | Key::Del => self.remove(self.cursor..self.cursor + 1),
            Key::Backspace => self.remove(self.cursor.saturating_sub(1)..self.cursor),
            Key::Char(CTRL_K) => self.remove(self.cursor..self.chars.len()),
            Key::Char(CTRL_U) => self.remove(0..self.cursor),
            Key::Char(CTRL_W) => self.remove(self.word_before()..self.cursor),
            Key::ArrowLeft | Key::Char(CTRL_B) => self.cursor = self.cursor.saturating_sub(1),
            Key::ArrowRight | Key::Char(CTRL_F) => self.cursor = (self.cursor + 1).min(self.chars.len()),
            Key::Home => self.cursor = 0,
            Key::End => self.cursor = self.chars.len(),
            Key::ArrowUp | Key::Char(CTRL_P) => self.recall_older(history),
            Key::ArrowDown | Key::Char(CTRL_N) => self.recall_newer(history),
            Key::Tab => self.insert(' '),
            Key::Char(c) if !c.is_control() => self.insert(*c),
            _ => {}
        }
        Effect::Edited
    }

    fn insert(&mut self, c: char) {
        self.chars.insert(self.cursor, c);
        self.cursor += 1;
    }

    fn remove(&mut self, range: std::ops::Range<usize>) {
        let range = range.start.min(self.chars.len())..range.end.min(self.chars.len());
        self.cursor = range.start;
        self.chars.drain(range);
    }

    /// Where the word before the cursor begins.
    fn word_before(&self) -> usize {
        let before = &self.chars[..self.cursor];
        let word_end = before.iter().rposition(|c| !c.is_whitespace()).map_or(0, |at| at + 1);
        before[..word_end].iter().rposition(|c| c.is_whitespace()).map_or(0, |at| at + 1)
    }

    fn recall_older(&mut self, history: &[String]) {
        let (shown, typed) = self.recalled.take().unwrap_or_else(|| (history.len(), self.chars.clone()));
        let older = shown.saturating_sub(1);
        if let Some(line) = history.get(older) {
            self.show(line.chars().collect());
            self.recalled = Some((older, typed));
        }
    }

    fn recall_newer(&mut self, history: &[String]) {
        let Some((shown, typed)) = self.recalled.take() else { return };
        match history.get(shown + 1) {
            Some(line) => {
                self.show(line.chars().collect());
                self.recalled = Some((shown + 1, typed));
            }
            None => self.show(typed),
        }
    }

    fn show(&mut self, chars: Vec<char>) {
        self.cursor = chars.len();
        self.chars = chars;
    }
}

#[cfg(test)]
mod tests;
