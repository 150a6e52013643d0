//! Long chains of operators, as programs generate them.
//!
//! The parser nests `a + b + c + …` to the left. Planning such a tree takes time with the third or fourth power of its
//! depth, and overflows the stack. So after the first operands, the parser reads a whole chain at once:
//!
//! | chain | becomes |
//! |---|---|
//! | `AND`, `OR` | a balanced tree, with the same order of the operands |
//! | `+` and `-`, `*`, `\|\|` | one [call](crate::functions::chain), which computes from the left |

use std::ops::ControlFlow;

use datafusion::common::DataFusionError;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr, Value, VisitorMut};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::{tree, walk};
use crate::depth::{self, DEPTH_MAX, is_too_deep, too_deep};
use crate::functions::chain;

/// The depth from which a chain is read at once. Ordinary queries stay as they are.
const PLAIN_DEPTH_MAX: usize = 16;
/// The operands of one chain, after those.
const OPERANDS_MAX: usize = 10_000;
/// The last operands stay in their places: conditions [guard](crate::functions::casts) the others, and the last
/// operator gives a column its name.
const KEPT_OPERANDS: usize = 4;

/// A copy of the operand before an operator. Copying is recursive.
///
/// # Errors
/// It is too deep.
pub fn copy(left: &Expr) -> Result<Box<Expr>, ParserError> {
    match is_too_deep(left) {
        true => Err(ParserError::ParserError(too_deep())),
        false => Ok(left.clone().into()),
    }
}

/// The next operator, if it can form a chain.
fn next_operator(parser: &Parser) -> Option<BinaryOperator> {
    Some(match &parser.peek_token_ref().token {
        Token::Plus => BinaryOperator::Plus,
        Token::Minus => BinaryOperator::Minus,
        Token::Mul => BinaryOperator::Multiply,
        Token::StringConcat => BinaryOperator::StringConcat,
        Token::Word(word) if word.keyword == Keyword::AND => BinaryOperator::And,
        Token::Word(word) if word.keyword == Keyword::OR => BinaryOperator::Or,
        _ => return None,
    })
}

/// An operator, and the operand after it.
struct Link {
    operator: BinaryOperator,
    operand: Expr,
}

fn append(left: Expr, link: Link) -> Expr {
    Expr::BinaryOp {
        left: left.into(),
        op: link.operator,
        right: link.operand.into(),
    }
}

/// Precedes each binary or postfix operator. Reads the rest of a chain if `left` is deep; `None` otherwise.
pub fn parse(
    parser: &mut Parser,
    left: &Expr,
    precedence: u8,
) -> Option<Result<Expr, ParserError>> {
    let leftmost = depth::leftmost(left);
    if leftmost > DEPTH_MAX {
        return Some(Err(ParserError::ParserError(too_deep())));
    }
    let first = next_operator(parser).filter(|_| leftmost >= PLAIN_DEPTH_MAX)?;
    Some(copy(left).and_then(|left| {
        let mut links = read_links(parser, &first, precedence)?;
        let kept = links.split_off(links.len().saturating_sub(KEPT_OPERANDS));
        let head = match first {
            _ if links.len() < PLAIN_DEPTH_MAX => links.into_iter().fold(*left, append),
            BinaryOperator::And | BinaryOperator::Or => append(*left, balanced(links)),
            _ => call(*left, links),
        };
        Ok(kept.into_iter().fold(head, append))
    }))
}

fn read_links(
    parser: &mut Parser,
    first: &BinaryOperator,
    precedence: u8,
) -> Result<Vec<Link>, ParserError> {
    let is_sum = |it: &_| matches!(it, BinaryOperator::Plus | BinaryOperator::Minus);
    let continues = |it: &BinaryOperator| it == first || is_sum(it) && is_sum(first);
    let mut links = Vec::new();
    while let Some(operator) = next_operator(parser).filter(continues) {
        if links.len() == OPERANDS_MAX {
            return Err(ParserError::ParserError(format!(
                "an expression has more than {OPERANDS_MAX} operands of {first}: use IN, or compute it in steps"
            )));
        }
        parser.advance_token();
        let operand = parser.parse_subexpr(precedence)?;
        links.push(Link { operator, operand });
    }
    Ok(links)
}

/// Joins links that have the same, associative operator.
fn balanced(mut links: Vec<Link>) -> Link {
    if links.len() == 1 {
        return links.remove(0);
    }
    let later = links.split_off(links.len() / 2);
    let Link { operator, operand } = balanced(links);
    let operand = append(operand, balanced(later));
    Link { operator, operand }
}

/// Joins one or more conditions by `AND` or `OR`, as a balanced tree in parentheses.
pub fn join(conditions: Vec<Expr>, operator: &BinaryOperator) -> Expr {
    let link = |operand| Link {
        operator: operator.clone(),
        operand,
    };
    let links = Vec::from_iter(conditions.into_iter().map(link));
    assert!(!links.is_empty(), "there is no condition to join");
    Expr::Nested(balanced(links).operand.into())
}

/// Balances the chains of `AND` and `OR` in a statement whose parser has nested them.
///
/// # Errors
/// It is still too deep.
pub fn balance(statement: &mut ast::Statement) -> Result<(), ParserError> {
    let mut balancer = Balancer::default();
    walk::change(statement, &mut balancer);
    match balancer.depth > depth::LEVELS_MAX {
        true => Err(ParserError::ParserError(too_deep())),
        false => Ok(()),
    }
}

#[derive(Default)]
struct Balancer {
    depth: usize,
}

/// The left operand, if an expression has this operator.
fn left_of<'e>(expr: &'e Expr, operator: &BinaryOperator) -> Option<&'e Expr> {
    match expr {
        Expr::BinaryOp { left, op, .. } if op == operator => Some(left),
        _ => None,
    }
}

impl VisitorMut for Balancer {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        for operator in [BinaryOperator::And, BinaryOperator::Or] {
            let mut spine = std::iter::successors(Some(&*expr), |it| left_of(it, &operator));
            if spine.nth(2 * PLAIN_DEPTH_MAX).is_none() {
                continue;
            }
            let (mut rest, mut links) = (
                std::mem::replace(expr, Expr::value(Value::Null)),
                Vec::new(),
            );
            *expr = loop {
                match rest {
                    Expr::BinaryOp { left, op, right } if op == operator => {
                        links.push(Link {
                            operator: op,
                            operand: *right,
                        });
                        rest = *left;
                    }
                    first => {
                        links.reverse();
                        break append(first, balanced(links));
                    }
                }
            };
        }
        self.depth += 1;
        match self.depth > depth::LEVELS_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

/// The call for a chain: its operators, separated by blanks, and then its operands.
fn call(first: Expr, links: Vec<Link>) -> Expr {
    let operators = Vec::from_iter(links.iter().map(|it| it.operator.to_string()));
    let operators = Expr::value(Value::SingleQuotedString(operators.join(" ")));
    let operands = links.into_iter().map(|it| it.operand);
    tree::call(chain::NAME, [operators, first].into_iter().chain(operands))
}

/// The operator with this text in such a call.
pub fn operator(text: &str) -> Option<BinaryOperator> {
    use BinaryOperator::{Minus, Multiply, Plus, StringConcat};
    let mut all = [Plus, Minus, Multiply, StringConcat].into_iter();
    all.find(|it| it.to_string() == text)
}

/// The statement with nested operators in place of the calls, for operands that these do not take. `None` if it has
/// no such call, would be too deep, or would only get the same `error` after its slow planning.
pub fn nested(statement: &Statement, error: &DataFusionError) -> Option<Statement> {
    let text = error.to_string();
    let has_unknown_name = matches!(error.find_root(), DataFusionError::SchemaError(..))
        || text.contains("not found")
        || text.contains("Invalid function");
    // These clauses may name a part of a chain.
    let compares = |it: String| it.contains("GROUP BY") || it.contains("DISTINCT");
    if has_unknown_name && !compares(statement.to_string()) {
        return None;
    }
    let (mut statement, mut nester) = (statement.clone(), Nester::default());
    let Statement::Statement(tree) = &mut statement else {
        return None;
    };
    walk::change(tree, &mut nester);
    (nester.has_changed && !nester.has_failed).then_some(statement)
}

#[derive(Default)]
struct Nester {
    has_changed: bool,
    has_failed: bool,
}

impl VisitorMut for Nester {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::Function(call) = &*expr else {
            return ControlFlow::Continue(());
        };
        if tree::function_name(call) != chain::NAME {
            return ControlFlow::Continue(());
        }
        let mut arguments = tree::arguments(call).cloned();
        let (Some(Expr::Value(operators)), Some(first)) = (arguments.next(), arguments.next())
        else {
            return ControlFlow::Continue(());
        };
        let operators = operators.into_string().unwrap_or_default();
        let operators = operators.split(' ').filter_map(operator);
        let links = operators.zip(arguments).take(DEPTH_MAX);
        *expr = links.fold(first, |left, (operator, operand)| {
            append(left, Link { operator, operand })
        });
        self.has_changed = true;
        self.has_failed = is_too_deep(expr);
        match self.has_failed {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}
