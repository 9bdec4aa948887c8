//! Replaces a line `#include "path"` in the body of a SQL function by the contents of that file, before `daybook apply`
//! sends the definitions to the server. So a function can be a bundle of JavaScript that another tool has built.
//!
//! The server stores the complete code, so a changed file is a changed function.

use std::path::Path;

use anyhow::{Context, bail};

/// The content of the file that `line` includes. `None` for any other line. The path is relative to `sql_file`, and `before` is
/// its text up to this line.
pub(super) fn included(line: &str, sql_file: &Path, before: &str) -> anyhow::Result<Option<String>> {
    let Some(name) = line.trim().strip_prefix("#include \"").and_then(|rest| rest.strip_suffix('"')) else {
        return Ok(None);
    };
    let path = sql_file.with_file_name(name);
    let code = std::fs::read_to_string(&path).with_context(|| format!("can't read {}", path.display()))?;

    let Some(quote) = open_quote(before) else {
        bail!("#include must be in the body of a function, between quotes such as $js$");
    };
    if code.contains(quote) {
        bail!("{} contains {quote}, which would end the body; use another quote, such as $bundle$", path.display());
    }
    Ok(Some(code))
}

/// The dollar quote that `script` has opened and not closed.
fn open_quote(script: &str) -> Option<&str> {
    let mut rest = script;
    loop {
        rest = &rest[rest.find('$')?..];
        let tag_end = 1 + rest[1..].find(|next: char| !next.is_alphanumeric() && next != '_')?;
        if !rest[tag_end..].starts_with('$') {
            rest = &rest[tag_end..];
            continue;
        }

        let (quote, body) = rest.split_at(tag_end + 1);
        match body.split_once(quote) {
            Some((_, after)) => rest = after,
            None => return Some(quote),
        }
    }
}
