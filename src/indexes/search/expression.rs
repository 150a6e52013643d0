//! The expressions of `APPLY` and `FILTER`.
//!
//! From loose to tight: `||`, `&&`, `!`, comparisons, `+ -`, `* / %`, `^`. A missing value is not null: it is an error,
//! except in `exists`. A comparison with it is false.

use std::cmp::Ordering;

use super::cell::Cell;
use super::error::{Error, Result, at_most, shown};
use super::functions::{self, Function};
use super::lexer::{number_len, quoted_len, word_len};
use super::limits::{Allowance, DEFINITION_BYTES_MAX, DEPTH_MAX};
use super::text::unescaped;
use super::words::{keyword, number};

/// The level of `!`, and that of `^`, which groups to the right.
const NOT: u8 = 3;
const POWER: u8 = 6;

#[derive(Debug, Clone, Copy)]
pub(super) enum Operator {
    /// The result is this truth as soon as an operand has it.
    Logic(bool),
    Compare(fn(Option<Ordering>) -> bool),
    Compute(fn(f64, f64) -> f64),
}

use Operator::{Compare, Compute, Logic};

const OPERATORS: [(&str, u8, Operator); 14] = [
    ("||", 1, Logic(true)),
    ("&&", 2, Logic(false)),
    ("==", 3, Compare(|it| it.is_some_and(Ordering::is_eq))),
    ("!=", 3, Compare(|it| it.is_none_or(Ordering::is_ne))),
    ("<=", 3, Compare(|it| it.is_some_and(Ordering::is_le))),
    (">=", 3, Compare(|it| it.is_some_and(Ordering::is_ge))),
    ("<", 3, Compare(|it| it.is_some_and(Ordering::is_lt))),
    (">", 3, Compare(|it| it.is_some_and(Ordering::is_gt))),
    ("+", 4, Compute(|one, other| one + other)),
    ("-", 4, Compute(|one, other| one - other)),
    ("*", 5, Compute(|one, other| one * other)),
    ("/", 5, Compute(|one, other| one / other)),
    ("%", 5, Compute(|one, other| one % other)),
    ("^", POWER, Compute(f64::powf)),
];

/// A parsed expression.
#[derive(Debug, Clone)]
pub(super) enum Expression {
    Constant(Cell),
    /// The position of a column, and its name.
    Column(usize, Vec<u8>),
    Exists(Box<Expression>),
    Not(Box<Expression>),
    /// Operators that apply from left to right.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    /// A condition and two results.
    Case(Vec<Expression>),
    Call(Function, Vec<Expression>),
}

/// Returns the position of the column with a name.
pub(super) type Resolve<'r> = &'r mut dyn FnMut(&[u8]) -> Result<usize>;

struct Parser<'a, 'r> {
    len: usize,
    rest: &'a [u8],
    resolve: Resolve<'r>,
}

impl<'a> Parser<'a, '_> {
    fn error(&self) -> Error {
        let (at, near) = (self.len - self.rest.len(), shown(self.rest));
        Error::new(
            "EXPR",
            format_args!("Syntax error at offset {at} near '{near}'"),
        )
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest.trim_ascii_start();
        taken
    }

    fn has(&mut self, sign: &str) -> bool {
        self.rest.starts_with(sign.as_bytes()) && !self.take(sign.len()).is_empty()
    }

    fn expect(&mut self, sign: &str) -> Result<()> {
        self.has(sign).then_some(()).ok_or_else(|| self.error())
    }

    /// An operand, and the operators from a level on.
    fn chain(&mut self, lowest: u8, depth: usize) -> Result<Expression> {
        let depth = at_most("The nesting of an expression", depth + 1, DEPTH_MAX)?;
        let (first, mut others) = (self.operand(depth)?, Vec::new());
        while let Some(&(_, level, operator)) =
            OPERATORS.iter().find(|it| it.1 >= lowest && self.has(it.0))
        {
            others.push((operator, self.chain(POWER.min(level + 1), depth)?));
        }
        Ok(if others.is_empty() {
            first
        } else {
            Expression::Chain(Box::new(first), others)
        })
    }

    fn operand(&mut self, depth: usize) -> Result<Expression> {
        if self.has("!") {
            Ok(Expression::Not(Box::new(self.chain(NOT, depth)?)))
        } else if self.has("(") {
            let inner = self.chain(0, depth)?;
            self.expect(")").and(Ok(inner))
        } else if let [b'@', rest @ ..] = self.rest
            && let len @ 1.. = word_len(rest)
        {
            let name = unescaped(&self.take(1 + len)[1..]);
            Ok(Expression::Column((self.resolve)(&name)?, name))
        } else if let Some(len) = quoted_len(self.rest) {
            Ok(Expression::Constant(Cell::Text(unescaped(
                &self.take(len)[1..len - 1],
            ))))
        } else if let Some(value) = number(self.take(number_len(self.rest))) {
            Ok(Expression::Constant(Cell::Number(value)))
        } else {
            self.call(depth)
        }
    }

    fn call(&mut self, depth: usize) -> Result<Expression> {
        let word = self.take(word_len(self.rest));
        let (name, mut args) = (keyword(word), Vec::new());
        if name == "NULL" {
            return Ok(Expression::Constant(Cell::Null));
        }
        self.expect("(")?;
        while !self.has(")") {
            if !args.is_empty() {
                self.expect(",")?;
            }
            args.push(self.chain(0, depth)?);
        }
        let (count, word) = (args.len(), shown(word));
        let reason = match (name.as_str(), functions::find(&name)) {
            ("EXISTS", _) if count == 1 => return Ok(Expression::Exists(Box::new(args.remove(0)))),
            ("CASE", _) if count == 3 => return Ok(Expression::Case(args)),
            (_, Some((counts, function))) if counts.contains(&count) => {
                return Ok(Expression::Call(function, args));
            }
            ("MATCHED_TERMS", _) => return Err(Error::unsupported("matched_terms")),
            ("EXISTS" | "CASE", _) | (_, Some(_)) => {
                format!("Function '{word}' cannot have {count} arguments")
            }
            _ => format!("Unknown function name '{word}'"),
        };
        Err(Error::new("EXPR", reason))
    }
}

/// A text that meets a number counts as one.
fn compare(one: &Cell, other: &Cell) -> Option<Ordering> {
    match (one.plain(), other.plain()) {
        (Cell::Number(_), Cell::Number(_) | Cell::Text(_)) | (Cell::Text(_), Cell::Number(_)) => {
            one.to_number()?.partial_cmp(&other.to_number()?)
        }
        _ => Some(one.cmp(other)),
    }
}

impl Expression {
    pub(super) fn parse(text: &[u8], resolve: Resolve<'_>) -> Result<Expression> {
        let len = at_most(
            "The length of an expression",
            text.len(),
            DEFINITION_BYTES_MAX,
        )?;
        let mut parser = Parser {
            len,
            rest: text.trim_ascii_start(),
            resolve,
        };
        let expression = parser.chain(0, 0)?;
        parser
            .rest
            .is_empty()
            .then_some(expression)
            .ok_or_else(|| parser.error())
    }

    fn is_missing(&self, row: &[Option<Cell>]) -> bool {
        matches!(self, Expression::Column(at, _) if row.get(*at).is_none_or(Option::is_none))
    }

    /// Its value for a row. `held`: the bytes of the values that the enclosing expressions hold.
    pub(super) fn value(
        &self,
        row: &[Option<Cell>],
        allowance: &Allowance<'_>,
        mut held: usize,
    ) -> Result<Cell> {
        allowance.check(held)?;
        let value_of = |inner: &Expression, held| inner.value(row, allowance, held);
        match self {
            Expression::Constant(value) => Ok(value.clone()),
            Expression::Column(at, name) => {
                row.get(*at).cloned().flatten().ok_or_else(|| missing(name))
            }
            Expression::Exists(inner) => Ok(Cell::truth(!inner.is_missing(row))),
            Expression::Not(inner) => Ok(Cell::truth(!value_of(inner, held)?.is_true())),
            Expression::Case(args) => {
                let is_true = value_of(&args[0], held)?.is_true();
                value_of(&args[2 - usize::from(is_true)], held)
            }
            Expression::Call(function, args) => {
                let values = args
                    .iter()
                    .map(|it| value_of(it, held).inspect(|it| held += it.bytes()));
                function(&values.collect::<Result<Vec<_>>>()?)
            }
            Expression::Chain(first, others) => {
                let (mut value, others) = match &others[..] {
                    [(Compare(_), _), rest @ ..] if first.is_missing(row) => {
                        (Cell::truth(false), rest)
                    }
                    all => (value_of(first, held)?, all),
                };
                for (operator, operand) in others {
                    let other = || value_of(operand, held + value.bytes());
                    value = match *operator {
                        Logic(truth) if value.is_true() == truth => Cell::truth(truth),
                        Logic(_) => Cell::truth(other()?.is_true()),
                        Compare(test) => Cell::truth(
                            !operand.is_missing(row) && test(compare(&value, &other()?)),
                        ),
                        Compute(result) => Cell::Number(result(
                            functions::number(&value)?,
                            functions::number(&other()?)?,
                        )),
                    };
                }
                Ok(value)
            }
        }
    }
}

fn missing(name: &[u8]) -> Error {
    let reason =
        "Could not find the value for a parameter name, consider using EXISTS if applicable";
    Error::new(
        "VALUE_NOT_FOUND",
        format_args!("{reason} for {}", shown(name)),
    )
}
