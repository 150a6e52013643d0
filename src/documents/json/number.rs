//! Numbers and their arithmetic. `2` and `2.0` are different values, as in Redis.

use std::cmp::Ordering;

use half::{bf16, f16};

use super::error::{Error, Result};

/// The precision of a float. `FPHA` gives the numbers of arrays a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// `FP64`, the default.
    Double,
    /// `FP32`.
    Single,
    /// `FP16`.
    Half,
    /// `BF16`.
    Brain,
}

impl Precision {
    /// The nearest number with this precision, unless that is infinite.
    pub(super) fn round(self, value: f64) -> Option<Number> {
        let rounded = match self {
            Precision::Double => value,
            Precision::Single => (value as f32).into(),
            Precision::Half => f16::from_f64(value).into(),
            Precision::Brain => bf16::from_f64(value).into(),
        };
        rounded.is_finite().then_some(Number::Float(rounded, self))
    }
}

/// A number in a document.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Number {
    /// An integer from `i64::MIN` to `u64::MAX`.
    Integer(i128),
    /// A finite number that its precision represents exactly.
    Float(f64, Precision),
}

/// An operation on two numbers.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operator {
    Add,
    Multiply,
    Power,
}

impl Number {
    /// The nearest double.
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(value) => value as f64,
            Number::Float(value, _) => value,
        }
    }

    pub(super) fn is_integer(self) -> bool {
        matches!(self, Number::Integer(_))
    }

    pub(super) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(one), Number::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// Two integers give an integer, which exceeds `i64` only if one of them does. A float keeps its precision if the
    /// result fits.
    pub(super) fn compute(self, operator: Operator, operand: Number) -> Result<Number> {
        if let (Number::Integer(one), Number::Integer(other)) = (self, operand) {
            let result = match operator {
                Operator::Add => one.checked_add(other),
                Operator::Multiply => one.checked_mul(other),
                Operator::Power => other.try_into().ok().and_then(|it| one.checked_pow(it)),
            };
            let is_unsigned = one.max(other) > i64::MAX.into();
            let fits =
                |&it: &i128| i64::try_from(it).is_ok() || is_unsigned && u64::try_from(it).is_ok();
            return (result.filter(fits).map(Number::Integer))
                .ok_or(Error::Rejected("numeric overflow"));
        }
        let result = match operator {
            Operator::Add => self.to_f64() + operand.to_f64(),
            Operator::Multiply => self.to_f64() * operand.to_f64(),
            Operator::Power => self.to_f64().powf(operand.to_f64()),
        };
        let rounded = match self {
            Number::Float(_, precision) => precision.round(result),
            Number::Integer(_) => None,
        };
        (rounded.or(Precision::Double.round(result)))
            .ok_or(Error::Rejected("result is not a number"))
    }
}
