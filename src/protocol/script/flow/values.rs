//! What a variable may hold: a set of origins. The empty set stands for `nil` and the booleans, which are no keys, have
//! no fields and cannot be called.

use std::ops::{BitAnd, BitOr, Sub};

/// Origins that one chunk may have.
pub(super) const ORIGINS_MAX: usize = 512;

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin<'d> {
    /// Any string or number, or anything that has escaped.
    Unknown,
    /// A declared key of the current call.
    Key,
    /// The library `redis`.
    Redis,
    /// `redis.call` or `redis.pcall`.
    Call,
    /// `redis.register_function`.
    Register,
    /// The library `table`.
    TableLibrary,
    /// `table.insert`.
    Insert,
    /// `table.remove`.
    Remove,
    /// `pairs` or `ipairs`.
    Pairs,
    /// `next`, or the iterator of `ipairs`.
    Next,
    Unpack,
    Pcall,
    Assert,
    /// A function such as `type`, which neither keeps, changes nor returns its arguments.
    Inspect,
    /// A literal that names a command.
    Command(&'d [u8]),
    /// A closure of the function at this position in the chunk.
    Closure(usize),
    /// A table of the constructor at this position: the function, and the instruction.
    Table(usize, usize),
    /// The table of declared keys that the function at this position receives.
    Keys(usize),
}

/// A set of origins, by their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Value([u64; ORIGINS_MAX / 64]);

impl Value {
    pub(super) const NONE: Value = Value([0; ORIGINS_MAX / 64]);
    /// The origins that every chunk has, in the order of their numbers.
    pub(super) const FIRST: [Origin<'static>; 4] =
        [Origin::Unknown, Origin::Key, Origin::Redis, Origin::Call];
    pub(super) const UNKNOWN: Value = Value::of(0);
    pub(super) const KEY: Value = Value::of(1);
    pub(super) const REDIS: Value = Value::of(2);
    pub(super) const CALL: Value = Value::of(3);

    /// The set of one origin.
    pub(super) const fn of(number: usize) -> Value {
        let mut value = Value::NONE;
        value.0[number / 64] = 1 << (number % 64);
        value
    }

    /// Adds origins. Returns whether one is new.
    pub(super) fn add(&mut self, other: Value) -> bool {
        let before = *self;
        *self = before | other;
        *self != before
    }

    /// Whether it has one of these origins.
    pub(super) fn meets(self, other: Value) -> bool {
        self & other != Value::NONE
    }

    /// Whether it has only these origins.
    pub(super) fn is_within(self, other: Value) -> bool {
        self - other == Value::NONE
    }

    /// The numbers of its origins.
    pub(super) fn numbers(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let (at, word) = self.0.iter_mut().enumerate().find(|(_, it)| **it != 0)?;
            let bit = word.trailing_zeros() as usize;
            *word &= *word - 1;
            Some(64 * at + bit)
        })
    }

    fn combine(mut self, other: Value, combine: impl Fn(u64, u64) -> u64) -> Value {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            *own = combine(*own, other);
        }
        self
    }
}

impl Default for Value {
    fn default() -> Value {
        Value::NONE
    }
}

impl BitOr for Value {
    type Output = Value;

    fn bitor(self, other: Value) -> Value {
        self.combine(other, u64::bitor)
    }
}

impl BitAnd for Value {
    type Output = Value;

    fn bitand(self, other: Value) -> Value {
        self.combine(other, u64::bitand)
    }
}

impl Sub for Value {
    type Output = Value;

    fn sub(self, other: Value) -> Value {
        self.combine(other, without)
    }
}

fn without(bits: u64, removed: u64) -> u64 {
    bits & !removed
}

/// Arguments or results: the first ones, and any number of further ones. The real list may end anywhere.
#[derive(Debug, Clone, Default)]
pub(super) struct List {
    pub first: Vec<Value>,
    pub rest: Value,
}

impl List {
    /// Exactly these values.
    pub(super) fn of(values: &[Value]) -> List {
        List {
            first: values.to_vec(),
            rest: Value::NONE,
        }
    }

    /// Any number of such values.
    pub(super) fn repeating(rest: Value) -> List {
        List {
            first: Vec::new(),
            rest,
        }
    }

    pub(super) fn at(&self, position: usize) -> Value {
        self.first.get(position).copied().unwrap_or(self.rest)
    }

    /// The values from a position on.
    pub(super) fn skip(&self, count: usize) -> List {
        List {
            first: self.first.get(count..).unwrap_or_default().to_vec(),
            rest: self.rest,
        }
    }

    /// The origins of all its values.
    pub(super) fn all(&self) -> Value {
        self.first.iter().fold(self.rest, |all, &it| all | it)
    }

    /// Adds the origins of another list, position by position. Returns whether one is new.
    pub(super) fn add(&mut self, other: &List) -> bool {
        let len = self.first.len().max(other.first.len());
        self.first.resize(len, self.rest);
        let mut has_grown = self.rest.add(other.rest);
        for (at, value) in self.first.iter_mut().enumerate() {
            has_grown |= value.add(other.at(at));
        }
        has_grown
    }
}
