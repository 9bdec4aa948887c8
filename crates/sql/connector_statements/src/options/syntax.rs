//! Parses and prints the list `(name = 'value', …)` in the statements about connections, sources and sinks. Only the
//! syntax is checked here. Which options exist, and what they mean, depends on the kind of system.

use daybook_text::{SqlError, Token, TokenCursor, quoted};

use crate::options::USING_OPTION;

/// Returns the name, value and position of each option.
pub fn read_options(cursor: &mut TokenCursor<'_>) -> Result<Vec<(String, String, usize)>, SqlError> {
    // The usual message quotes the token, which can be a password.
    let without_token = |error| SqlError { message: "syntax error in the list of options".to_owned(), ..error };

    cursor.expect_token(&Token::LParen)?;
    let options = read_list(cursor).map_err(without_token)?;

    for (index, (name, _, at)) in options.iter().enumerate() {
        if options[..index].iter().any(|(earlier, ..)| earlier == name) {
            return Err(SqlError::syntax(format!("the option {name} is given twice")).at(*at));
        }
    }
    Ok(options)
}

/// Reads `[CONNECTION name] [(option = value, …)]`. The clause becomes the option [`USING_OPTION`].
pub fn read_connector_options(cursor: &mut TokenCursor<'_>) -> Result<Vec<(String, String, usize)>, SqlError> {
    let at = cursor.position();
    if !cursor.accept(&["CONNECTION"]) {
        return read_options(cursor);
    }

    let connection = cursor.identifier()?;
    let has_list = cursor.peek().is_some_and(|word| word.token == Token::LParen);
    let mut options = if has_list { read_options(cursor)? } else { Vec::new() };
    if options.iter().any(|(name, ..)| name == USING_OPTION) {
        return Err(SqlError::syntax("the connection is given twice").at(at));
    }
    options.push((USING_OPTION.to_owned(), connection, at));
    Ok(options)
}

/// Reads `(option, …)`.
pub fn read_option_names(cursor: &mut TokenCursor<'_>) -> Result<Vec<String>, SqlError> {
    cursor.expect_token(&Token::LParen)?;
    let mut names = vec![cursor.identifier()?];
    while cursor.accept_token(&Token::Comma) {
        names.push(cursor.identifier()?);
    }
    cursor.expect_token(&Token::RParen).map(|()| names)
}

/// The list that [`read_options`] reads.
pub fn written_options<'a>(options: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let written =
        options.into_iter().map(|(name, value)| format!("{} = '{}'", quoted(name), value.replace('\'', "''")));
    format!("({})", written.collect::<Vec<_>>().join(", "))
}

fn read_list(cursor: &mut TokenCursor<'_>) -> Result<Vec<(String, String, usize)>, SqlError> {
    const OPTIONS_MAX: usize = 256;

    let mut options = Vec::new();
    while !cursor.accept_token(&Token::RParen) {
        let at = cursor.position();
        let name = cursor.identifier()?;
        cursor.accept_token(&Token::Eq);
        options.push((name, cursor.literal()?, at));

        if options.len() == OPTIONS_MAX || !cursor.accept_token(&Token::Comma) {
            cursor.expect_token(&Token::RParen)?;
            break;
        }
    }
    Ok(options)
}
