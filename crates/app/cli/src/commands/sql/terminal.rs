//! Reads the lines of the `daybook sql` shell from the terminal, with line editing and a history that is kept in a
//! file. An `ERASE` statement is not added to the history, because its condition identifies the person who is erased.

use std::collections::VecDeque;
use std::path::PathBuf;

use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, Context, Editor};

/// Statements may contain confidential data. rustyline makes this file readable only by its owner.
const HISTORY_FILE: &str = ".daybook_history";
const HISTORY_ENTRIES_MAX: usize = 1000;

pub struct Terminal {
    editor: Editor<TabAsSpace, DefaultHistory>,
    history_file: Option<PathBuf>,
    /// The remaining lines of pasted text. Each of them can be a backslash command.
    pending: VecDeque<String>,
    /// Whether the next line can continue an `ERASE` statement.
    is_in_erase: bool,
}

impl Terminal {
    pub fn open() -> rustyline::Result<Self> {
        let config = Config::builder().max_history_size(HISTORY_ENTRIES_MAX)?.completion_type(CompletionType::List);
        let mut editor = Editor::with_config(config.build())?;
        editor.set_helper(Some(TabAsSpace));

        let history_file = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(HISTORY_FILE));
        if let Some(file) = &history_file {
            // Without a history file, the history is empty.
            let _ = editor.load_history(file);
        }
        Ok(Self { editor, history_file, pending: VecDeque::new(), is_in_erase: false })
    }

    /// The next line; `None` at the end of input. `Some(None)` means the user discarded the line and any incomplete
    /// statement.
    pub fn read_line(&mut self, prompt: &str) -> rustyline::Result<Option<Option<String>>> {
        if self.pending.is_empty() {
            let text = match self.editor.readline(prompt) {
                Err(ReadlineError::Interrupted) => return Ok(Some(None)),
                Err(ReadlineError::Eof) => return Ok(None),
                result => result?,
            };

            self.remember(&text);
            self.pending.extend(text.split('\n').map(str::to_owned));
        }
        Ok(Some(self.pending.pop_front()))
    }

    /// Adds to the history. A failure to write the history file does not stop the session.
    fn remember(&mut self, text: &str) {
        // The condition of ERASE identifies a person.
        if self.is_in_erase || text.split([';', ' ', '\t', '\n']).any(|word| word.eq_ignore_ascii_case("erase")) {
            self.is_in_erase = !text.trim_end().ends_with(';');
            return;
        }

        let is_added = !text.trim().is_empty() && self.editor.add_history_entry(text).unwrap_or(false);
        if is_added && let Some(file) = &self.history_file {
            let _ = self.editor.append_history(file);
        }
    }
}

/// Makes a tab separate words. Without a completer, rustyline discards it.
struct TabAsSpace;

impl rustyline::completion::Completer for TabAsSpace {
    type Candidate = String;

    fn complete(&self, _: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok((cursor, vec![" ".to_owned()]))
    }
}

impl rustyline::hint::Hinter for TabAsSpace {
    type Hint = String;
}

impl rustyline::highlight::Highlighter for TabAsSpace {}
impl rustyline::validate::Validator for TabAsSpace {}
impl rustyline::Helper for TabAsSpace {}
