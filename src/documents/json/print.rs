//! From values to JSON text, with the digits and escapes that Redis prints.

use super::budget::Budget;
use super::error::Result;
use super::flat::Kind;
use super::number::{Number, Precision};
use super::scan::plain_len;
use super::value::Value;

/// Five significant digits identify every float of 16 bits.
const HALF_DIGITS_MAX: usize = 5;
/// The cost of finding the digits of such a float.
const HALF_COST: usize = 32;

/// The options `INDENT`, `NEWLINE` and `SPACE` of JSON.GET.
#[derive(Debug, Clone, Copy, Default)]
pub struct Style<'a> {
    /// Precedes a child, once for each container around it.
    pub indent: &'a [u8],
    /// Precedes that indentation.
    pub newline: &'a [u8],
    /// Follows the colon of a member.
    pub space: &'a [u8],
}

/// The text of a value without blanks, however long it is.
pub fn plain(value: Value<'_>) -> Vec<u8> {
    text(&Budget::new(usize::MAX), Style::default(), value).expect("no value spends this budget")
}

/// A string in quotes.
pub fn quoted(text: &[u8]) -> Vec<u8> {
    let budget = Budget::new(usize::MAX);
    let mut printer = Printer::new(&budget, Style::default());
    printer.string(text).expect("no string spends this budget");
    printer.out
}

/// The text of a value.
///
/// # Errors
/// The budget is spent.
pub fn text(budget: &Budget, style: Style<'_>, value: Value<'_>) -> Result<Vec<u8>> {
    let mut printer = Printer::new(budget, style);
    printer.root(value)?;
    Ok(printer.out)
}

/// Appends values to a text.
pub(super) struct Printer<'p> {
    pub(super) out: Vec<u8>,
    budget: &'p Budget,
    style: Style<'p>,
    depth: usize,
    /// Whether the innermost open container has no child yet.
    is_empty: bool,
}

impl<'p> Printer<'p> {
    pub(super) fn new(budget: &'p Budget, style: Style<'p>) -> Printer<'p> {
        Printer {
            out: Vec::with_capacity(128),
            budget,
            style,
            depth: 0,
            is_empty: true,
        }
    }

    /// Prints brackets around the children that `fill` prints, each after a call of [`next`](Self::next).
    pub(super) fn container(
        &mut self,
        [open, close]: [u8; 2],
        fill: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.out.push(open);
        (self.depth, self.is_empty) = (self.depth + 1, true);
        fill(self)?;
        self.depth -= 1;
        if !std::mem::take(&mut self.is_empty) {
            self.break_line()?;
        }
        self.out.push(close);
        Ok(())
    }

    /// Begins a member with this name, or an element.
    pub(super) fn next(&mut self, name: Option<&[u8]>) -> Result<()> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        self.break_line()?;
        if let Some(name) = name {
            self.string(name)?;
            self.out.push(b':');
            self.out.extend_from_slice(self.style.space);
        }
        Ok(())
    }

    #[inline(always)]
    fn break_line(&mut self) -> Result<()> {
        let Style {
            indent,
            newline,
            space,
        } = self.style;
        let len = newline.len() + self.depth * indent.len();
        self.budget.spend_bytes(len + space.len())?;
        if len > 0 {
            self.out.extend_from_slice(newline);
            (0..self.depth).for_each(|_| self.out.extend_from_slice(indent));
        }
        Ok(())
    }

    /// Prints a value that a path has matched. As in Redis, a float then has all digits, whatever its precision.
    pub(super) fn root(&mut self, value: Value<'_>) -> Result<()> {
        if let Kind::Number(number) = value.kind() {
            put_number(&mut self.out, number);
            return Ok(());
        }
        self.value(value)
    }

    fn value(&mut self, value: Value<'_>) -> Result<()> {
        match value.kind() {
            Kind::Null => self.out.extend_from_slice(b"null"),
            Kind::Boolean(true) => self.out.extend_from_slice(b"true"),
            Kind::Boolean(false) => self.out.extend_from_slice(b"false"),
            Kind::Number(Number::Float(value, Precision::Single)) => {
                put_float(&mut self.out, value as f32);
            }
            Kind::Number(Number::Float(
                value,
                precision @ (Precision::Half | Precision::Brain),
            )) => {
                self.budget.spend(HALF_COST)?;
                put_float(&mut self.out, shortest(value, precision));
            }
            Kind::Number(number) => put_number(&mut self.out, number),
            Kind::String(text) => self.string(text)?,
            Kind::Array => self.container(*b"[]", |it| it.children(value))?,
            Kind::Object => self.container(*b"{}", |it| it.children(value))?,
        }
        Ok(())
    }

    fn children(&mut self, container: Value<'_>) -> Result<()> {
        container.children().try_for_each(|(step, child)| {
            self.next(step.name())?;
            self.value(child)
        })
    }

    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        self.budget.spend_bytes(text.len())?;
        self.out.push(b'"');
        while let Some(at) = Some(plain_len(text)).filter(|&it| it < text.len()) {
            self.budget.spend(1)?;
            self.out.extend_from_slice(&text[..at]);
            let digit = |bits: u8| b"0123456789abcdef"[usize::from(bits & 0xF)];
            match text[at] {
                byte @ (b'"' | b'\\') => self.out.extend([b'\\', byte]),
                byte @ (8..=10 | 12 | 13) => {
                    self.out.extend([b'\\', b"btn fr"[usize::from(byte - 8)]]);
                }
                byte => self
                    .out
                    .extend([b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte)]),
            }
            text = &text[at + 1..];
        }
        self.out.extend_from_slice(text);
        self.out.push(b'"');
        Ok(())
    }
}

/// Appends a number with all its digits.
pub(super) fn put_number(out: &mut Vec<u8>, number: Number) {
    match number {
        Number::Integer(value) => {
            out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
        }
        Number::Float(value, _) => put_float(out, value),
    }
}

/// Redis prints `1e21`, not `1e+21`.
fn put_float(out: &mut Vec<u8>, value: impl zmij::Float) {
    out.extend(
        zmij::Buffer::new()
            .format_finite(value)
            .bytes()
            .filter(|&it| it != b'+'),
    );
}

/// The decimal with the fewest digits that a precision rounds to this float. A whole number keeps its digits.
fn shortest(value: f64, precision: Precision) -> f64 {
    // The next double makes a tie round away from zero.
    let above = f64::from_bits(value.to_bits() + 1);
    let places = (0..HALF_DIGITS_MAX).filter(|_| value.fract() != 0.0);
    let mut decimals = places.filter_map(|places| format!("{above:.places$e}").parse().ok());
    let found = decimals.find(|&it| precision.round(it) == Some(Number::Float(value, precision)));
    found.unwrap_or(value)
}
