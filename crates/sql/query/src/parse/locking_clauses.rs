//! Reads the forms of locking clauses that the parser does not know.
//!
//! `FOR NO KEY UPDATE` becomes `FOR UPDATE`, and `FOR KEY SHARE` becomes `FOR SHARE`. These conflict with everything that the
//! weaker modes conflict with. `FOR UPDATE OF a, b` becomes `FOR UPDATE OF a FOR UPDATE OF b`.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use daybook_text::is_keyword;

/// The words after `FOR`. The last one is the mode.
const MODES: [&[&str]; 4] = [&["UPDATE"], &["NO", "KEY", "UPDATE"], &["SHARE"], &["KEY", "SHARE"]];

pub(super) fn replace_words(tokens: &mut Vec<TokenWithSpan>) {
    let has = |keyword| tokens.iter().any(|word| is_keyword(&word.token, keyword));
    if !has("FOR") || !has("UPDATE") && !has("SHARE") {
        return;
    }

    let words = Vec::from_iter(tokens.drain(..).filter(|word| !matches!(word.token, Token::Whitespace(_))));
    let mut rest = &words[..];
    while let [first, after @ ..] = rest {
        tokens.push(first.clone());
        rest = after;
        let is_clause = |mode: &[&str]| is_keyword(&first.token, "FOR") && starts_with(after, mode);
        let Some(written) = MODES.into_iter().find(|mode| is_clause(mode)) else { continue };

        let mode = &after[written.len() - 1];
        tokens.push(mode.clone());
        rest = &after[written.len()..];
        let Some((of, mut names)) = rest.split_first().filter(|_| starts_with(rest, &["OF"])) else { continue };

        tokens.push(of.clone());
        while let [name, comma, others @ ..] = names
            && comma.token == Token::Comma
        {
            tokens.extend([name, first, mode, of].map(Clone::clone));
            names = others;
        }
        rest = names;
    }
}

fn starts_with(words: &[TokenWithSpan], keywords: &[&str]) -> bool {
    words.len() >= keywords.len() && words.iter().zip(keywords).all(|(word, keyword)| is_keyword(&word.token, keyword))
}
