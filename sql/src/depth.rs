//! The limits on the depth of a statement, and the stack and the memory that its planning needs.
//!
//! Parsing, planning and copying are recursive, and an overflow of the stack would end the engine with all its sessions.
//! [Chains](crate::syntax::chains) of the same operator add little depth.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::{self, Distinct, LogicalPlan};
use datafusion::sql::sqlparser::ast::{Expr, Visit, Visitor};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// The depth of an expression, with those in its subqueries. Also the number of `UNION`s and their kin, and of `JOIN`s.
pub const DEPTH_MAX: usize = 1000;
/// The queries in a statement. Each takes memory before the depth of its plan is known.
const SELECTS_MAX: usize = 10_000;
/// The steps of a plan that read each other. A subquery in `FROM` or `WITH` has two.
const STEPS_MAX: usize = 640;
/// The stack for any statement, and for each level. The parser is never optimised, so all builds need the same.
const STACK_BYTES_MIN: usize = 8 << 20;
const LEVEL_BYTES: usize = 64 << 10;
/// The memory for a token in all copies of the syntax tree and of the plan; less for a value in a list, and its comma.
const TOKEN_BYTES: usize = 2800;
const LISTED_BYTES: usize = 1000;
/// So many levels fit into the least stack, and the limits allow no more than so many.
const LEVELS: std::ops::RangeInclusive<usize> = 100..=LEVELS_MAX;
/// The levels of any tree that is walked.
pub const LEVELS_MAX: usize = DEPTH_MAX * 3 / 2;
/// The levels of a tree that is only parsed and dropped, which takes little stack for each.
pub const PARSED_LEVELS_MAX: usize = 20 * LEVELS_MAX;

/// The error of an expression beyond [`DEPTH_MAX`].
pub fn too_deep() -> String {
    format!("an expression is nested more than {DEPTH_MAX} levels deep: compute it in steps")
}

/// Measures a tree, up to [`DEPTH_MAX`].
#[derive(Default)]
struct Depth {
    current: usize,
    most: usize,
    /// Whether the walk ends at the first leaf.
    is_leftmost: bool,
}

impl Visitor for Depth {
    type Break = ();

    fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.current += 1;
        self.most = self.most.max(self.current);
        match self.most > DEPTH_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.current -= 1;
        match self.is_leftmost {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}

/// Whether a tree has an expression beyond [`DEPTH_MAX`].
pub fn is_too_deep(tree: &impl Visit) -> bool {
    tree.visit(&mut Depth::default()).is_break()
}

/// The depth of the first leaf of an expression, up to one more than [`DEPTH_MAX`].
pub fn leftmost(expr: &Expr) -> usize {
    let mut depth = Depth {
        is_leftmost: true,
        ..Depth::default()
    };
    let _ = expr.visit(&mut depth);
    depth.most
}

/// The tokens of a text before the first invalid one, without blanks and comments.
fn tokens(sql: &str) -> Vec<Token> {
    let mut all = Vec::new();
    // The parser reports an error.
    let _ = Tokenizer::new(&GenericDialect, sql).tokenize_with_location_into_buf(&mut all);
    let all = all.into_iter().map(|it| it.token);
    all.filter(|it| !matches!(it, Token::Whitespace(_)))
        .collect()
}

/// Whether a token can add a level.
fn nests(token: &Token) -> bool {
    match token {
        Token::Word(word) => word.keyword != Keyword::NoKeyword,
        Token::Number(..) | Token::SingleQuotedString(_) | Token::Period | Token::RParen => false,
        _ => true,
    }
}

/// What the planning of a statement takes.
#[derive(Debug, Clone, Copy)]
pub struct Needs {
    /// Its stack. Under `ulimit -d`, all of that counts as memory.
    pub stack_bytes: usize,
    /// About the other memory.
    pub memory_bytes: usize,
}

/// The needs of a statement, which may read these views and tables.
pub fn needs(sql: &str, tables: &BTreeMap<String, String>) -> Needs {
    let (mut texts, mut unread) = (vec![sql], Vec::from_iter(tables));
    let (mut levels, mut memory_bytes) = (0, 0);
    while let Some(text) = texts.pop() {
        let all = tokens(text);
        // The values in a list are side by side.
        let is_list = |pair: &[Token]| {
            matches!(
                pair,
                [
                    Token::Number(..) | Token::SingleQuotedString(_) | Token::RParen,
                    Token::Comma
                ]
            )
        };
        let listed = all.windows(2).filter(|it| is_list(it)).count();
        levels += all.iter().filter(|it| nests(it)).count() - listed;
        memory_bytes += (all.len() - 2 * listed) * TOKEN_BYTES + 2 * listed * LISTED_BYTES;
        let lowered = text.to_lowercase();
        let named = unread.extract_if(.., |(name, _)| lowered.contains(&name.to_lowercase()));
        texts.extend(named.map(|(_, definition)| definition.as_str()));
    }
    let further_levels = levels.clamp(*LEVELS.start(), *LEVELS.end()) - LEVELS.start();
    Needs {
        stack_bytes: STACK_BYTES_MIN + LEVEL_BYTES * further_levels,
        memory_bytes,
    }
}

/// Checks the number of the operations that the parser nests without a hook.
///
/// # Errors
/// They are too many.
pub fn check_queries(sql: &str) -> Result<()> {
    use Keyword::{EXCEPT, INTERSECT, JOIN, MINUS, SELECT, UNION};
    // Each of these takes more than four bytes.
    if sql.len() <= 4 * DEPTH_MAX {
        return Ok(());
    }
    let all = tokens(sql);
    let count = |keywords: &[Keyword]| {
        let is_counted =
            |it: &Token| matches!(it, Token::Word(it) if keywords.contains(&it.keyword));
        all.iter().filter(|it| is_counted(it)).count()
    };
    if count(&[UNION, EXCEPT, INTERSECT, MINUS, JOIN]) > DEPTH_MAX {
        return plan_err!(
            "a statement has more than {DEPTH_MAX} of UNION, EXCEPT, INTERSECT and JOIN: use VALUES, or compute it in steps"
        );
    }
    if count(&[SELECT]) > SELECTS_MAX {
        return plan_err!("a statement has more than {SELECTS_MAX} of SELECT: compute it in steps");
    }
    Ok(())
}

/// Checks a text for a parser that reads no chains, by the number of operators between two commas.
///
/// # Errors
/// It may have an expression of more than so many levels.
pub fn check_operators(sql: &str, levels_max: usize) -> Result<()> {
    check_queries(sql)?;
    // For each open parenthesis and `CASE`: the operators before it.
    let (mut count, mut outer) = (0, Vec::new());
    for token in tokens(sql) {
        let keyword = match &token {
            Token::Word(word) => word.keyword,
            _ => Keyword::NoKeyword,
        };
        match (&token, keyword) {
            (Token::LParen | Token::LBracket, _) | (_, Keyword::CASE) => outer.push(count),
            (Token::RParen | Token::RBracket, _) | (_, Keyword::END) => {
                count = outer.pop().unwrap_or(0);
            }
            (Token::Comma, _) | (_, Keyword::WHEN) => count = outer.last().copied().unwrap_or(0),
            _ => count += usize::from(nests(&token)),
        }
        if count > levels_max {
            return plan_err!("{}", too_deep());
        }
    }
    Ok(())
}

/// Checks the steps of a plan that read each other. The optimizer may also merge their expressions into one.
///
/// # Errors
/// They are too many, or too deep together.
pub fn check_plan(plan: &LogicalPlan) -> Result<()> {
    let mut open = vec![(plan.clone(), 0, 0)];
    while let Some((step, steps, levels)) = open.pop() {
        // The optimizer makes one union of nested ones.
        let is_union = |it: &LogicalPlan| matches!(it, LogicalPlan::Union(_));
        let is_merged = match &step {
            LogicalPlan::Distinct(Distinct::All(input)) => is_union(input),
            other => is_union(other),
        };
        let steps = steps + usize::from(!is_merged);
        let mut own = 0;
        step.apply_expressions(|expr| {
            own = own.max(operations_deep(expr)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        if steps > STEPS_MAX || levels + own > LEVELS_MAX {
            return plan_err!(
                "more than {} subqueries or joins read each other, or their expressions are too deep together: compute it in steps",
                STEPS_MAX / 2
            );
        }
        let inputs = step.inputs().into_iter().cloned();
        open.extend(inputs.map(|it| (it, steps, levels + own)));
        step.apply_subqueries(|subquery| {
            open.push((subquery.clone(), steps, levels + own));
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(())
}

/// The number of operations above the deepest leaf, without aliases.
fn operations_deep(expr: &logical_expr::Expr) -> Result<usize> {
    let mut below = None;
    expr.apply_children(|child| {
        below = below.max(Some(operations_deep(child)?));
        Ok(TreeNodeRecursion::Continue)
    })?;
    let own = usize::from(!matches!(expr, logical_expr::Expr::Alias(_)));
    Ok(below.map_or(0, |it| it + own))
}
