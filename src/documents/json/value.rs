//! A value in a document of either form.

use std::cmp::Ordering;
use std::ops::Range;

use super::budget::{Budget, UNIT_BYTES};
use super::error::Result;
use super::flat::{self, Flat, Kind, Step};
use super::number::Number;
use super::records::{Container, Records, Slot};

/// The cost of a search among records.
const SEEK_COST: usize = 32;

/// A document, or a part of one.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// A value in contiguous bytes.
    Flat(Flat<'a>),
    /// A container among the records of a large document.
    Large(&'a dyn Records, Container),
}

impl<'a> Value<'a> {
    /// The root of a flat document.
    #[inline]
    pub fn of_bytes(bytes: &'a [u8]) -> Value<'a> {
        Value::Flat(Flat::of(bytes))
    }

    /// The root of a large document.
    pub fn of_records(records: &'a dyn Records) -> Value<'a> {
        Value::Large(records, Container::root(records))
    }

    fn of_slot(records: &'a dyn Records, slot: Slot<'a>) -> Value<'a> {
        match slot {
            Slot::Flat(value) => Value::Flat(value),
            Slot::Large(container) => Value::Large(records, container),
        }
    }

    /// The type of the value.
    #[inline]
    pub fn kind(self) -> Kind<'a> {
        match self {
            Value::Flat(value) => value.kind(),
            Value::Large(_, container) if container.is_object => Kind::Object,
            Value::Large(..) => Kind::Array,
        }
    }

    /// The number of its children.
    pub fn count(self) -> usize {
        match self {
            Value::Flat(value) => value.count(),
            Value::Large(records, container) => container.children(records).len(),
        }
    }

    /// Its members or elements. A scalar has none.
    pub fn children(self) -> impl Iterator<Item = (Step<'a>, Value<'a>)> {
        self.children_from(0)
    }

    fn children_from(self, first: usize) -> Children<'a> {
        match self {
            Value::Flat(value) => {
                let mut children = value.children();
                children.by_ref().take(first).for_each(drop);
                Children::Flat(children)
            }
            Value::Large(records, container) => {
                let all = container.children(records);
                let rest = records.range(all.start + first.min(all.len())..all.end);
                Children::Large(Box::new((first..).zip(rest).map(move |(index, record)| {
                    let (member, slot) = container.split(record);
                    let step = member.map_or(Step::Index(index), |(_, name)| Step::Name(name));
                    (step, Value::of_slot(records, slot))
                })))
            }
        }
    }

    /// Those of the children in a range that exist. The caller pays for each that it takes.
    pub(super) fn slice(
        self,
        budget: &Budget,
        range: Range<usize>,
    ) -> Result<impl Iterator<Item = (Step<'a>, Value<'a>)> + use<'a>> {
        budget.spend(match self {
            Value::Flat(value) => 1 + range.start.min(value.count()),
            Value::Large(..) => SEEK_COST,
        })?;
        Ok(self.children_from(range.start).take(range.len()))
    }

    /// The member with a name, if this is an object that has one.
    pub(super) fn member(self, budget: &Budget, name: &[u8]) -> Result<Option<Value<'a>>> {
        budget.spend_bytes(name.len())?;
        Ok(match self {
            Value::Flat(value) if value.tag == flat::OBJECT => {
                let found = value.member(name);
                let compared = found.map_or_else(|| value.count(), |it| it.1);
                budget.spend(compared * (1 + name.len() / UNIT_BYTES))?;
                found.map(|it| Value::Flat(it.0))
            }
            Value::Large(records, container) if container.is_object => {
                budget.spend(SEEK_COST)?;
                let found = container.find(records, name).ok();
                found.map(|(at, _)| Value::of_slot(records, container.split(records.record(at)).1))
            }
            _ => None,
        })
    }

    /// The order of two scalars of one type.
    pub(super) fn compare(self, budget: &Budget, other: Value<'_>) -> Result<Option<Ordering>> {
        budget.spend(1)?;
        Ok(match (self.kind(), other.kind()) {
            (Kind::Null, Kind::Null) => Some(Ordering::Equal),
            (Kind::Boolean(one), Kind::Boolean(other)) => Some(one.cmp(&other)),
            (Kind::Number(one), Kind::Number(other)) => one.compare(other),
            (Kind::String(one), Kind::String(other)) => {
                budget.spend_bytes(one.len().min(other.len()))?;
                Some(one.cmp(other))
            }
            _ => None,
        })
    }

    /// Whether both are equal, in any order of their members. If `is_strict`, no integer equals a float.
    pub(super) fn equals(self, budget: &Budget, other: Value<'_>, is_strict: bool) -> Result<bool> {
        budget.spend(1)?;
        match (self.kind(), other.kind()) {
            (Kind::Array, Kind::Array) | (Kind::Object, Kind::Object)
                if self.count() == other.count() => {}
            (Kind::Number(one), Kind::Number(other))
                if is_strict && one.is_integer() != other.is_integer() =>
            {
                return Ok(false);
            }
            _ => return Ok(self.compare(budget, other)? == Some(Ordering::Equal)),
        }
        for ((step, own), (other_step, next)) in self.children().zip(other.children()) {
            let counterpart = match step {
                Step::Name(name) if step != other_step => other.member(budget, name)?,
                Step::Name(name) => budget.spend_bytes(name.len()).and(Ok(Some(next)))?,
                Step::Index(_) => Some(next),
            };
            if !counterpart.map_or(Ok(false), |it| own.equals(budget, it, is_strict))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The name that JSON.TYPE returns.
    pub(super) fn type_name(self) -> &'static str {
        match self.kind() {
            Kind::Null => "null",
            Kind::Boolean(_) => "boolean",
            Kind::Number(Number::Integer(_)) => "integer",
            Kind::Number(Number::Float(..)) => "number",
            Kind::String(_) => "string",
            Kind::Array => "array",
            Kind::Object => "object",
        }
    }

    /// The bytes of its encoding, without its own length.
    pub(super) fn bytes(self, budget: &Budget) -> Result<usize> {
        let (records, all) = match self {
            Value::Flat(value) => return Ok(1 + value.body.len()),
            Value::Large(records, container) => (records, container.all(records)),
        };
        budget.spend(SEEK_COST + all.len())?;
        let own = records.range(all).map(<[u8]>::len).sum();
        let mut large = self
            .children()
            .filter(|(_, it)| matches!(it, Value::Large(..)));
        large.try_fold(own, |sum, (_, child)| Ok(sum + child.bytes(budget)?))
    }
}

enum Children<'a> {
    Flat(flat::Children<'a>),
    Large(Box<dyn Iterator<Item = (Step<'a>, Value<'a>)> + 'a>),
}

impl<'a> Iterator for Children<'a> {
    type Item = (Step<'a>, Value<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Children::Flat(children) => children.next().map(|(step, it)| (step, Value::Flat(it))),
            Children::Large(children) => children.next(),
        }
    }
}

/// The position in an array of `count` elements, from 0 to `count`. A negative index counts from the end.
pub(super) fn position(index: i64, count: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).map_or(count, |it| it.min(count));
    if index < 0 {
        count - distance
    } else {
        distance
    }
}

/// As [`position`], but at most that of the last element.
pub(super) fn nearest(index: i64, count: usize) -> usize {
    position(index, count).min(count.saturating_sub(1))
}
