//! Reads the SQL standard's `JSON_OBJECT` and `JSON_ARRAY`, which Django writes for a server of version 16.
//!
//! ```sql
//! JSON_OBJECT('id' VALUE id RETURNING jsonb)       -- jsonb_build_object('id', id)
//! JSON_ARRAY(id, name NULL ON NULL RETURNING json) -- json_build_array(id, name)
//! ```
//!
//! Without these clauses, the type of the result would depend on the values, and an array would omit its NULLs.

use datafusion::sql::sqlparser::ast::Expr;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use crate::build::call;

const NULL_ON_NULL: [Keyword; 3] = [Keyword::NULL, Keyword::ON, Keyword::NULL];

/// Reads what follows `JSON_OBJECT(`.
pub(super) fn object(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let mut arguments = Vec::new();
    while !parser.peek_keyword(Keyword::RETURNING) {
        arguments.push(parser.parse_expr()?);

        // PostgreSQL's older function of this name takes arrays.
        if arguments.len() == 1 && !parser.peek_keyword(Keyword::VALUE) {
            if parser.consume_token(&Token::Comma) {
                arguments.push(parser.parse_expr()?);
            }
            return parser.expect_token(&Token::RParen).map(|_| call("json_object", arguments));
        }

        parser.expect_keyword_is(Keyword::VALUE)?;
        arguments.push(parser.parse_expr()?);
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }

    let _ = parser.parse_keywords(&NULL_ON_NULL);
    returning(parser, "object", arguments)
}

/// Reads what follows `JSON_ARRAY(`.
pub(super) fn array(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    if parser.peek_keyword(Keyword::RETURNING) {
        return returning(parser, "array", Vec::new());
    }

    let elements = parser.parse_comma_separated(Parser::parse_expr)?;
    if !parser.parse_keywords(&NULL_ON_NULL) {
        return parser.expected("NULL ON NULL", parser.peek_token());
    }
    returning(parser, "array", elements)
}

fn returning(parser: &mut Parser<'_>, kind: &str, arguments: Vec<Expr>) -> Result<Expr, ParserError> {
    let prefix = if parser.parse_keywords(&[Keyword::RETURNING, Keyword::JSONB]) {
        "jsonb"
    } else if parser.parse_keywords(&[Keyword::RETURNING, Keyword::JSON]) {
        "json"
    } else {
        return parser.expected("RETURNING json or RETURNING jsonb", parser.peek_token());
    };

    parser.expect_token(&Token::RParen)?;
    Ok(call(&format!("{prefix}_build_{kind}"), arguments))
}
