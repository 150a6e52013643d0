//! The arithmetic of INCREX: a sum within bounds. The leader computes it, and logs the new value.

use rustc_apfloat::Float;

use super::float::{self, LongDouble};
use super::op::GetExExpiry;
use crate::wire::number;

/// The arguments of INCREX.
#[derive(Debug, Clone)]
pub struct Increment<'a> {
    /// The key.
    pub key: &'a [u8],
    /// What is added, and the bounds of the sum.
    pub amount: Amount,
    /// SATURATE: whether a sum beyond a bound becomes that bound. Otherwise the key is not changed.
    pub saturates: bool,
    /// The change of the expiry.
    pub expiry: GetExExpiry,
    /// ENX: whether an expiry that the key has is kept.
    pub keeps_expiry: bool,
}

/// An increment, the lower bound and the upper bound.
#[derive(Debug, Clone, Copy)]
pub enum Amount {
    /// BYINT.
    Integer([i64; 3]),
    /// BYFLOAT.
    Float([LongDouble; 3]),
}

/// The result of INCREX, as texts of numbers.
pub struct Sum {
    /// The value afterwards.
    pub value: String,
    /// Its difference from the value before.
    pub applied: String,
    /// Whether the key is written.
    pub is_accepted: bool,
}

/// Parses an increment and its bounds, or takes their defaults. `kind` completes the error.
fn numbers<T: Copy + PartialOrd>(
    texts: [Option<&[u8]>; 3],
    mut numbers: [T; 3],
    parse: fn(&[u8]) -> Option<T>,
    kind: &str,
) -> Result<[T; 3], String> {
    for (nth, name) in ["Increment", "LBOUND", "UBOUND"].into_iter().enumerate() {
        let error = || format!("ERR {name} is not {kind}");
        numbers[nth] = texts[nth]
            .map_or(Some(numbers[nth]), parse)
            .ok_or_else(error)?;
    }
    match numbers[1] > numbers[2] {
        true => Err("ERR LBOUND can't be greater than UBOUND".into()),
        false => Ok(numbers),
    }
}

impl Amount {
    /// Parses the arguments of BYINT or BYFLOAT, LBOUND and UBOUND.
    pub(super) fn parse(texts: [Option<&[u8]>; 3], is_float: bool) -> Result<Amount, String> {
        if !is_float {
            let (defaults, kind) = ([1, i64::MIN, i64::MAX], "an integer or out of range");
            return numbers(texts, defaults, number::parse_i64, kind).map(Amount::Integer);
        }
        if texts[0]
            .and_then(float::parse)
            .is_some_and(Float::is_infinite)
        {
            return Err("ERR BYFLOAT increment cannot be Infinity".into());
        }
        let defaults = [
            LongDouble::ZERO,
            -LongDouble::largest(),
            LongDouble::largest(),
        ];
        numbers(texts, defaults, float::parse, "a valid float").map(Amount::Float)
    }
}

impl Increment<'_> {
    /// The result for a key with this value.
    ///
    /// # Errors
    /// The value is no number, or the result has no representation.
    pub fn sum(&self, value: &[u8]) -> Result<Sum, &'static str> {
        const OVERFLOW: &str = "ERR applied increment would overflow";
        match self.amount {
            Amount::Integer(numbers) => {
                let old = number::parse_i64(value);
                let old = i128::from(old.ok_or("ERR value is not an integer or out of range")?);
                let [delta, low, high] = numbers.map(i128::from);
                let accepted = self.bounded(old + delta, low, high);
                let new = accepted.unwrap_or(old);
                Ok(Sum {
                    value: new.to_string(),
                    applied: i64::try_from(new - old).map_err(|_| OVERFLOW)?.to_string(),
                    is_accepted: accepted.is_some(),
                })
            }
            Amount::Float([delta, low, high]) => {
                let old = float::parse(value).ok_or("ERR value is not a valid float")?;
                if old.is_infinite() {
                    return Err("ERR value cannot be Infinity");
                }
                let (low, high) = (
                    low.max(-LongDouble::largest()),
                    high.min(LongDouble::largest()),
                );
                let accepted = self.bounded((old + delta).value, low, high);
                let new = accepted.unwrap_or(old);
                let applied = float::sum(new, -old).ok_or(OVERFLOW)?;
                Ok(Sum {
                    value: float::format(new),
                    applied: float::format(applied),
                    is_accepted: accepted.is_some(),
                })
            }
        }
    }

    /// The value to store for a sum, if any.
    fn bounded<T: Copy + PartialOrd>(&self, sum: T, low: T, high: T) -> Option<T> {
        match (sum < low, sum > high) {
            (false, false) => Some(sum),
            (is_low, _) => self.saturates.then_some(if is_low { low } else { high }),
        }
    }
}
