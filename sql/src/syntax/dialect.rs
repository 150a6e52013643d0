//! The generic dialect of `sqlparser`, except that the operators of JSON bind more tightly than all binary others.
//!
//! The generic dialect reads `value->>'city' = 'Oslo'` as `value->>('city' = 'Oslo')`. It also takes the name `user`
//! for a function, and `b AND c` for the operand in `a IS DISTINCT FROM b AND c`.
//!
//! In PostgreSQL's dialect, `^` is the power, `ISNULL` and `NOTNULL` are operators instead of aliases, and the other
//! operators have PostgreSQL's precedence.

use std::any::TypeId;
use std::ops::Range;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::{DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::{BinaryOperator, ColumnDef, Expr, Query, UnaryOperator};
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Location, Token, Tokenizer};

use super::chains;
use crate::{depth, dialects};

const DEFAULT: Marline = Marline { is_postgres: false };

/// Parses an expression that Marline has written itself.
///
/// # Errors
/// Its syntax is invalid.
pub fn parse_expr(sql: &str) -> Result<Expr> {
    Ok(Parser::new(&DEFAULT).try_with_sql(sql)?.parse_expr()?)
}

/// As [`parse_expr`], for a query.
pub fn parse_query(sql: &str) -> Result<Box<Query>> {
    Ok(Parser::new(&DEFAULT).try_with_sql(sql)?.parse_query()?)
}

/// Parses `(name type, ...)`. Unlike in `CREATE TABLE`, a column may be named `key` or `index`.
///
/// # Errors
/// Its syntax is invalid.
pub fn parse_columns(sql: &str) -> Result<Vec<ColumnDef>> {
    let mut parser = Parser::new(&DEFAULT).try_with_sql(sql)?;
    parser.expect_token(&Token::LParen)?;
    let columns = parser.parse_comma_separated(Parser::parse_column_def)?;
    parser.expect_token(&Token::RParen)?;
    parser.expect_token(&Token::EOF)?;
    Ok(columns)
}

/// Parses one statement.
///
/// # Errors
/// Its syntax is invalid, it is too deep, or there are several.
pub fn parse(sql: &str, dialect: dialects::Dialect) -> Result<Statement> {
    depth::check_queries(sql)?;
    let is_postgres = dialect == dialects::Dialect::Postgres;
    let mut statements = DFParserBuilder::new(sql)
        .with_dialect(&Marline { is_postgres })
        .build()?
        .parse_statements()?;
    let (Some(statement), true) = (statements.pop_front(), statements.is_empty()) else {
        return plan_err!("SQL takes exactly one statement");
    };
    match &statement {
        Statement::Statement(tree) if depth::is_too_deep(&**tree) => {
            plan_err!("{}", depth::too_deep())
        }
        _ => Ok(statement),
    }
}

/// The tokens of a text before the first invalid one, without blanks and comments, each with its bytes.
pub fn tokens(sql: &str) -> Vec<(Token, Range<usize>)> {
    let mut all = Vec::new();
    // The parser reports an error.
    let _ = Tokenizer::new(&DEFAULT, sql).tokenize_with_location_into_buf(&mut all);
    let (mut letters, mut place) = (sql.char_indices(), Location::new(1, 1));
    let mut offset = |target: Location| {
        while place < target
            && let Some((_, letter)) = letters.next()
        {
            place = match letter {
                '\n' => Location::new(place.line + 1, 1),
                _ => Location::new(place.line, place.column + 1),
            };
        }
        letters.offset()
    };
    all.retain(|it| !matches!(it.token, Token::Whitespace(_)));
    all.into_iter()
        .map(|it| (it.token, offset(it.span.start)..offset(it.span.end)))
        .collect()
}

#[derive(Debug)]
struct Marline {
    is_postgres: bool,
}

impl Marline {
    fn precedence_of_power(&self) -> u8 {
        self.prec_value(Precedence::MulDivModOp) + 1
    }

    /// Reads an operator that the generic dialect lacks, or reads as another one.
    fn take_operator(&self, parser: &mut Parser) -> Option<BinaryOperator> {
        if self.is_postgres && parser.consume_token(&Token::Caret) {
            Some(BinaryOperator::PGExp)
        } else if !parser.consume_token(&Token::Placeholder("?".to_owned())) {
            None
        } else if parser.consume_token(&Token::Pipe) {
            Some(BinaryOperator::QuestionPipe)
        } else if parser.consume_token(&Token::Ampersand) {
            Some(BinaryOperator::QuestionAnd)
        } else {
            Some(BinaryOperator::Question)
        }
    }
}

/// A query with `IS NULL` in place of each operator `ISNULL`, for a parser that would take that for an alias.
pub fn without_isnull(sql: &str) -> String {
    let mut text = sql.to_owned();
    // From the end, so that the positions of earlier tokens stay valid.
    for pair in tokens(sql).windows(2).rev() {
        let (before, (token, bytes)) = (&pair[0].0, &pair[1]);
        let is_name = *before == Token::Period
            || matches!(before, Token::Word(it) if it.keyword == Keyword::AS);
        if is_isnull(token) && !is_name {
            text.replace_range(bytes.clone(), "IS NULL");
        }
    }
    text
}

/// Whether a token is `ISNULL`, for which `sqlparser` has no keyword.
fn is_isnull(token: &Token) -> bool {
    matches!(token, Token::Word(it) if it.quote_style.is_none() && it.value.eq_ignore_ascii_case("isnull"))
}

/// Forwards the questions that the generic dialect answers differently from the trait.
macro_rules! as_generic {
    ($($name:ident)*) => {$(
        fn $name(&self) -> bool {
            GenericDialect.$name()
        }
    )*};
}

impl Dialect for Marline {
    fn dialect(&self) -> TypeId {
        GenericDialect.dialect()
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        // `-2 ^ 2` is 4.
        if self.is_postgres && parser.consume_token(&Token::Minus) {
            let operand = parser.parse_subexpr(self.precedence_of_power());
            return Some(operand.map(|it| Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr: it.into(),
            }));
        }
        let is_user = matches!(&parser.peek_token_ref().token, Token::Word(it) if it.keyword == Keyword::USER);
        is_user.then(|| parser.parse_identifier().map(Expr::Identifier))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        use Keyword::{DISTINCT, FROM, IS, NOT};
        if let Some(chain) = chains::parse(parser, left, precedence) {
            return Some(chain);
        }
        if self.is_postgres && is_isnull(&parser.peek_token_ref().token) {
            parser.advance_token();
            return Some(chains::copy(left).map(Expr::IsNull));
        }
        if let Some(op) = self.take_operator(parser) {
            return Some(chains::copy(left).and_then(|left| {
                let right = parser.parse_subexpr(precedence)?.into();
                Ok(Expr::BinaryOp { left, op, right })
            }));
        }
        let compare = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            Expr::IsDistinctFrom
        } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
            Expr::IsNotDistinctFrom
        } else {
            return None;
        };
        Some(
            chains::copy(left)
                .and_then(|left| Ok(compare(left, parser.parse_subexpr(precedence)?.into()))),
        )
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        // In `value->-1->>'a'`, the second operator must end the operand of the minus sign.
        let follows_negative = parser.get_previous_token().token == Token::Minus
            && matches!(parser.get_current_token().token, Token::Number(..));
        match &parser.peek_token_ref().token {
            Token::Caret if self.is_postgres => Some(Ok(self.precedence_of_power())),
            Token::StringConcat
            | Token::Pipe
            | Token::Ampersand
            | Token::ShiftLeft
            | Token::ShiftRight
            | Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk
                if self.is_postgres =>
            {
                Some(Ok(self.prec_value(Precedence::PgOther)))
            }
            token if self.is_postgres && is_isnull(token) => {
                Some(Ok(self.prec_value(Precedence::Is)))
            }
            Token::Placeholder(name) if name == "?" => {
                Some(Ok(self.prec_value(Precedence::PgOther)))
            }
            Token::Arrow | Token::LongArrow | Token::HashArrow | Token::HashLongArrow => {
                Some(Ok(match follows_negative {
                    true => self.prec_value(Precedence::MulDivModOp),
                    false => self.prec_value(Precedence::DoubleColon) - 1,
                }))
            }
            _ => None,
        }
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            // Comparisons bind less tightly than `LIKE`, `IN` and `BETWEEN`.
            Precedence::Eq if self.is_postgres => GenericDialect.prec_value(Precedence::Like) - 1,
            _ => GenericDialect.prec_value(precedence),
        }
    }

    fn supports_notnull_operator(&self) -> bool {
        self.is_postgres
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        GenericDialect.is_delimited_identifier_start(character)
    }

    fn is_identifier_start(&self, character: char) -> bool {
        GenericDialect.is_identifier_start(character) && !(self.is_postgres && character == '#')
    }

    fn is_identifier_part(&self, character: char) -> bool {
        GenericDialect.is_identifier_part(character) && !(self.is_postgres && character == '#')
    }

    as_generic! {
        allow_extract_custom allow_extract_single_quotes support_map_literal_syntax supports_array_join_syntax
        supports_array_typedef_with_brackets supports_asc_desc_in_column_definition
        supports_bitwise_shift_operators supports_comma_separated_set_assignments supports_comma_separated_trim
        supports_comment_on supports_comment_optimizer_hint supports_connect_by
        supports_constraint_keyword_without_name supports_create_index_with_clause
        supports_create_view_comment_syntax supports_cte_without_as supports_data_type_signed_suffix
        supports_detach supports_dictionary_syntax supports_empty_projections supports_explain_with_utility_options
        supports_extract_comma_syntax supports_filter_during_aggregation supports_from_first_select
        supports_group_by_expr supports_group_by_with_modifier supports_install supports_interpolate
        supports_interval_options supports_key_column_option supports_left_associative_joins_without_parens
        supports_limit_by supports_limit_comma supports_load_extension supports_match_against
        supports_match_recognize supports_multiline_comment_hints supports_named_fn_args_with_assignment_operator
        supports_nested_comments supports_optimize_table supports_parens_around_table_factor
        supports_parenthesized_set_variables supports_partition_by_after_order_by supports_pipe_operator
        supports_prewhere supports_projection_trailing_commas supports_quote_delimited_string
        supports_select_format supports_select_item_multi_column_alias supports_select_wildcard_except
        supports_select_wildcard_exclude supports_select_wildcard_ilike supports_select_wildcard_rename
        supports_select_wildcard_replace supports_set_names supports_settings supports_start_transaction_modifier
        supports_string_escape_constant supports_struct_literal supports_try_convert
        supports_unicode_string_literal supports_update_order_by supports_user_host_grantee
        supports_values_as_table_factor supports_window_clause_named_window_reference
        supports_window_function_null_treatment_arg supports_with_fill supports_xml_expressions
    }
}
