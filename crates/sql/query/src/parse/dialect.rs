//! Our SQL dialect for the library sqlparser. It wraps the library's PostgreSQL dialect, and overrides it where that
//! differs from PostgreSQL or is too slow. For example, it corrects the precedence of signs and of `IS DISTINCT FROM`,
//! and reads a few forms that the library does not know.

use std::any::TypeId;

use datafusion::sql::sqlparser::ast::{BinaryOperator, CastKind, Expr, UnaryOperator};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use daybook_value::CapturedType;

use super::json_constructors;
use crate::build::call;

/// Arguments cannot be named by expressions, as in `f('a' : 1)`. To detect that form the parser reads each argument
/// twice, which takes exponential time for nested calls.
#[derive(Debug)]
pub(crate) struct Postgres(pub PostgreSqlDialect, pub HasSystemTime);

/// Whether the text contains `FOR SYSTEM_TIME`. The parser then does not accept aliases such as `at` without `AS`.
#[derive(Debug)]
pub(crate) struct HasSystemTime(pub bool);

macro_rules! as_postgres {
    ($($name:ident)*) => {
        $(fn $name(&self) -> bool {
            self.0.$name()
        })*
    };
}

impl Dialect for Postgres {
    /// Enables the parser's PostgreSQL-specific behavior.
    fn dialect(&self) -> TypeId {
        self.0.dialect()
    }

    /// `-2 ^ 2` is 4: a sign has higher precedence than all operators except casts and subscripts.
    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        let (op, precedence) = match parser.peek_token_ref().token {
            Token::Minus => (UnaryOperator::Minus, Precedence::AtTz),
            // These have a lower precedence than `+`.
            Token::AtSign => (UnaryOperator::PGAbs, Precedence::PgOther),
            Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, Precedence::PgOther),
            Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, Precedence::PgOther),
            Token::Tilde => (UnaryOperator::BitwiseNot, Precedence::PgOther),
            _ => return missing_prefix(parser).transpose(),
        };
        parser.next_token();
        let operand = parser.parse_subexpr(self.prec_value(precedence));
        Some(operand.map(|operand| Expr::UnaryOp { op, expr: Box::new(operand) }))
    }

    /// `a IS DISTINCT FROM b AND c` ends before the AND.
    fn parse_infix(&self, parser: &mut Parser<'_>, expr: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        use Keyword::{BETWEEN, DISTINCT, FROM, IS, NOT, SYMMETRIC};
        if is_at_isnull(parser) {
            parser.advance_token();
            return Some(Ok(Expr::IsNull(Box::new(expr.clone()))));
        }
        if is_at_l1_distance(parser) {
            (0..3).for_each(|_| parser.advance_token());
            let op = BinaryOperator::Custom("<+>".to_owned());
            let right = parser.parse_subexpr(precedence).map(Box::new);
            return Some(right.map(|right| Expr::BinaryOp { left: Box::new(expr.clone()), op, right }));
        }
        let negated = parser.parse_keywords(&[NOT, BETWEEN, SYMMETRIC]);
        if negated || parser.parse_keywords(&[BETWEEN, SYMMETRIC]) {
            return Some(parser.parse_between(expr.clone(), negated).map(|test| call("between_symmetric", vec![test])));
        }
        let comparison = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            Expr::IsDistinctFrom
        } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
            Expr::IsNotDistinctFrom
        } else {
            return None;
        };
        let other = parser.parse_subexpr(precedence);
        Some(other.map(|other| comparison(Box::new(expr.clone()), Box::new(other))))
    }

    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        false
    }

    /// The parser reserves these words for other dialects.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        matches!(keyword, Keyword::CLUSTER | Keyword::SORT | Keyword::TOP | Keyword::VIEW)
            || self.0.is_column_alias(keyword, parser)
    }

    fn supports_table_versioning(&self) -> bool {
        self.1.0
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        self.0.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        self.0.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        self.0.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        self.0.is_identifier_part(ch)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        self.0.is_reserved_for_identifier(keyword)
    }

    fn is_custom_operator_part(&self, ch: char) -> bool {
        self.0.is_custom_operator_part(ch)
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        let precedence = match &parser.peek_token_ref().token {
            Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk
            | Token::Spaceship => Precedence::PgOther,
            _ if is_at_l1_distance(parser) => Precedence::PgOther,
            _ if is_at_isnull(parser) => Precedence::Is,
            _ => return self.0.get_next_precedence(parser),
        };
        Some(Ok(self.prec_value(precedence)))
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        self.0.prec_value(precedence)
    }

    // Every method for which the PostgreSQL dialect overrides the trait's default.
    as_postgres! {
        supports_unicode_string_literal supports_filter_during_aggregation supports_group_by_expr allow_extract_custom
        allow_extract_single_quotes supports_create_index_with_clause supports_explain_with_utility_options
        supports_listen_notify supports_factorial_operator supports_bitwise_shift_operators supports_comment_on
        supports_load_extension supports_named_fn_args_with_colon_operator supports_empty_projections
        supports_nested_comments supports_string_escape_constant supports_numeric_literal_underscores
        supports_array_typedef_with_brackets supports_geometric_types supports_set_names
        supports_alter_column_type_using supports_notnull_operator supports_interval_options supports_insert_table_alias
        supports_create_table_like_parenthesized supports_select_wildcard_with_alias supports_comma_separated_trim
        supports_xml_expressions supports_comment_optimizer_hint
    }
}

/// The parser would read `ISNULL` as an alias.
fn is_at_isnull(parser: &Parser<'_>) -> bool {
    matches!(&parser.peek_token_ref().token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// The tokenizer splits pgvector's operator `<+>`.
fn is_at_l1_distance(parser: &Parser<'_>) -> bool {
    [Token::Lt, Token::Plus, Token::Gt]
        .iter()
        .enumerate()
        .all(|(at, token)| parser.peek_nth_token_ref(at).token == *token)
}

/// Reads `VARIADIC x`, `TRIM(BOTH FROM x)`, `INTERVAL(2) '…'`, `current_schema` without parentheses, and constants such as
/// `name '…'` and `inet '…'`.
fn missing_prefix(parser: &mut Parser<'_>) -> Result<Option<Expr>, ParserError> {
    let token = |at: usize| &parser.peek_nth_token_ref(at).token;
    let word = |at: usize| match token(at) {
        Token::Word(word) if word.quote_style.is_none() => word.value.to_lowercase(),
        _ => String::new(),
    };
    let is_string = |at: usize| matches!(token(at), Token::SingleQuotedString(_));
    let first = word(0);
    if is_string(1) && (matches!(&*first, "name" | "jsonpath") || CapturedType::named(&first).is_some())
        || first == "interval" && *token(3) == Token::RParen && is_string(4)
    {
        let data_type = parser.parse_data_type()?;
        let expr = Box::new(Expr::Value(parser.parse_value()?));
        return Ok(Some(Expr::Cast { kind: CastKind::Cast, expr, data_type, format: None }));
    }
    if first == "trim"
        && *token(1) == Token::LParen
        && word(3) == "from"
        && let Some((_, function)) = [("both", "btrim"), ("leading", "ltrim"), ("trailing", "rtrim")]
            .into_iter()
            .find(|(side, _)| word(2) == *side)
    {
        (0..4).for_each(|_| parser.advance_token());
        let arguments = parser.parse_comma_separated(Parser::parse_expr)?;
        return parser.expect_token(&Token::RParen).map(|_| Some(call(function, arguments)));
    }
    if matches!(&*first, "json_object" | "json_array") && *token(1) == Token::LParen {
        (0..2).for_each(|_| parser.advance_token());
        let read = if first == "json_object" { json_constructors::object } else { json_constructors::array };
        return read(parser).map(Some);
    }
    if first == "current_schema" && !matches!(token(1), Token::LParen | Token::Period) {
        parser.advance_token();
        return Ok(Some(call("current_schema", Vec::new())));
    }
    if first == "variadic" {
        parser.advance_token();
        return Ok(Some(call("variadic", vec![parser.parse_expr()?])));
    }
    Ok(None)
}
