//! Reads and writes `(name = 'value', …)`.

use daybook_text::{SqlError, Token, TokenCursor, quoted};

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
