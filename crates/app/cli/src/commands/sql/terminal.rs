//! Reads lines from a terminal, with a history that persists across sessions.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use console::{Term, measure_text_width};

use super::line::{Effect, HISTORY_MAX, Line};

const HISTORY_FILE: &str = ".daybook_history";
/// Statements may contain confidential data.
const HISTORY_MODE: u32 = 0o600;

#[derive(Debug)]
pub struct Terminal {
    term: Term,
    history: Vec<String>,
    file: Option<PathBuf>,
}

impl Terminal {
    pub fn open() -> Self {
        let file = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(HISTORY_FILE));
        // Without a history file, the history is empty.
        let text = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let history = lines[lines.len().saturating_sub(HISTORY_MAX)..].to_vec();
        Self { term: Term::stdout(), history, file }
    }

    /// The next line; `None` at the end of input. `Some(None)` means the user discarded the line and any incomplete
    /// statement.
    pub fn read_line(&mut self, prompt: &str) -> io::Result<Option<Option<String>>> {
        let mut line = Line::default();
        loop {
            self.draw(prompt, &line)?;
            let key = self.term.read_key_raw()?;
            match line.press(&key, &self.history) {
                Effect::Edited => {}
                Effect::Entered => {
                    self.term.write_line("")?;
                    let text = line.text();
                    self.remember(&text);
                    return Ok(Some(Some(text)));
                }
                Effect::Abandoned => {
                    self.term.write_line("^C")?;
                    return Ok(Some(None));
                }
                Effect::Ended => {
                    self.term.write_line("")?;
                    return Ok(None);
                }
            }
        }
    }

    /// A line wider than the terminal is shown around the cursor.
    fn draw(&self, prompt: &str, line: &Line) -> io::Result<()> {
        let (_, columns) = self.term.size();
        let room = usize::from(columns).saturating_sub(measure_text_width(prompt) + 1).max(1);
        let before = last_columns(&line.before_cursor(), room);
        let after = first_columns(&line.after_cursor(), room - measure_text_width(&before));
        self.term.clear_line()?;
        self.term.write_str(&format!("{prompt}{before}{after}"))?;
        self.term.move_cursor_left(measure_text_width(&after))
    }

    /// Adds a line to the history. A failure to write the history file does not stop the session.
    fn remember(&mut self, line: &str) {
        if line.trim().is_empty() || self.history.last().is_some_and(|last| last == line) {
            return;
        }
        self.history.push(line.to_owned());
        if self.history.len() > HISTORY_MAX {
            self.history.remove(0);
        }
        let Some(path) = &self.file else { return };
        let file = OpenOptions::new().append(true).create(true).mode(HISTORY_MODE).open(path);
        let _ = file.and_then(|mut file| writeln!(file, "{line}"));
    }
}

fn first_columns(text: &str, room: usize) -> String {
    let mut used = 0;
    text.chars()
        .take_while(|c| {
            used += measure_text_width(c.encode_utf8(&mut [0; 4]));
            used <= room
        })
        .collect()
}

fn last_columns(text: &str, room: usize) -> String {
    let reversed: String = text.chars().rev().collect();
    first_columns(&reversed, room).chars().rev().collect()
}
