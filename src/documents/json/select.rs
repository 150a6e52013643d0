//! The values that a path matches, in the order in which Redis returns them.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow::{self, Break, Continue};

use super::budget::Budget;
use super::error::{Error, Result};
use super::flat::{Kind, Step};
use super::path::{Path, Relation, Segment, Term, Test};
use super::patterns::Patterns;
use super::value::{Value, position};

/// The most levels on the stack: each path in a filter may descend through the whole document again.
const LEVELS_MAX: usize = 384;

/// Where a value is in its document: the place of its container, and the step from there. The root has neither.
#[derive(Clone, Copy)]
pub(super) struct Place<'p, 'a>(pub(super) Option<(&'p Place<'p, 'a>, Step<'a>)>);

impl<'a> Place<'_, 'a> {
    pub(super) fn child(&self, step: Step<'a>) -> Place<'_, 'a> {
        Place(Some((self, step)))
    }

    /// The steps from the root.
    pub(super) fn steps(&self) -> Vec<Step<'a>> {
        let upwards = std::iter::successors(self.0, |(parent, _)| parent.0);
        let mut steps: Vec<Step<'a>> = upwards.map(|(_, step)| step).collect();
        steps.reverse();
        steps
    }
}

/// A walk breaks with `Ok` if it needs no further match.
type Walked<T = ()> = ControlFlow<Result<()>, T>;
type Visit<'v, 'a> = &'v mut dyn FnMut(Place<'_, 'a>, Value<'a>) -> Walked;

fn or_break<T>(result: Result<T>) -> Walked<T> {
    result.map_or_else(|error| Break(Err(error)), Continue)
}

/// Calls `visit` for each match of a path.
///
/// # Errors
/// That of `visit`; the budget is spent; a regular expression is invalid or too large.
pub fn each<'a>(
    budget: &Budget,
    root: Value<'a>,
    path: &'a Path<'_>,
    mut visit: impl FnMut(Value<'a>) -> Result<()>,
) -> Result<()> {
    each_place(budget, root, &path.segments, |_, value| visit(value))
}

/// As [`each`], with the place of each match.
pub(super) fn each_place<'a>(
    budget: &Budget,
    root: Value<'a>,
    segments: &'a [Segment<'_>],
    mut visit: impl FnMut(Place<'_, 'a>, Value<'a>) -> Result<()>,
) -> Result<()> {
    let walker = Walker::new(budget, root);
    let walked = walker.walk(segments, Place(None), root, &mut |place, value| {
        or_break(visit(place, value))
    });
    walked.break_value().unwrap_or(Ok(()))
}

/// The first match of a path.
pub(super) fn first<'a>(
    budget: &Budget,
    root: Value<'a>,
    path: &'a Path<'_>,
) -> Result<Option<Value<'a>>> {
    let mut found = None;
    Walker::new(budget, root).any_match(&path.segments, root, &mut |value| {
        found = Some(value);
        Ok(true)
    })?;
    Ok(found)
}

struct Walker<'b, 'a> {
    budget: &'b Budget,
    root: Value<'a>,
    levels: Cell<usize>,
    patterns: RefCell<Patterns<'a>>,
}

impl<'b, 'a> Walker<'b, 'a> {
    fn new(budget: &'b Budget, root: Value<'a>) -> Self {
        Walker {
            budget,
            root,
            levels: Cell::new(0),
            patterns: RefCell::default(),
        }
    }

    fn walk(
        &self,
        segments: &'a [Segment<'_>],
        place: Place<'_, 'a>,
        value: Value<'a>,
        visit: Visit<'_, 'a>,
    ) -> Walked {
        or_break(self.budget.spend(1))?;
        let (segment, rest) = match segments {
            [] => return visit(place, value),
            [Segment::Descendants, rest @ ..] => {
                self.walk(rest, place, value, visit)?;
                (&Segment::All, segments)
            }
            [segment, rest @ ..] => (segment, rest),
        };
        let levels = self.levels.replace(self.levels.get() + 1);
        let walked = match levels < LEVELS_MAX {
            true => self.children(segment, value, &mut |(step, child)| {
                self.walk(rest, place.child(step), child, visit)
            }),
            false => Break(Err(Error::Rejected(
                "a path and its filters descend at most 384 levels",
            ))),
        };
        self.levels.set(levels);
        walked
    }

    /// Visits the children that one segment selects.
    fn children(
        &self,
        segment: &'a Segment<'_>,
        value: Value<'a>,
        visit: &mut dyn FnMut((Step<'a>, Value<'a>)) -> Walked,
    ) -> Walked {
        let (range, stride) = match *segment {
            Segment::Name(ref name) => {
                let member = or_break(value.member(self.budget, name))?;
                return member.map_or(Continue(()), |it| visit((Step::Name(name), it)));
            }
            Segment::Union(ref all) => {
                return all
                    .iter()
                    .try_for_each(|it| self.children(it, value, visit));
            }
            Segment::All | Segment::Descendants | Segment::Filter(_) => (0..usize::MAX, 1),
            _ if value.kind() != Kind::Array => return or_break(self.budget.spend(1)),
            Segment::Index(index) if let Value::Flat(array) = value => {
                let at = position(index, array.count());
                let element = array.children().nth(at);
                or_break(self.budget.spend(1 + at + usize::from(element.is_some())))?;
                return element.map_or(Continue(()), |it| visit((it.0, Value::Flat(it.1))));
            }
            Segment::Index(index) => {
                let at = position(index, value.count());
                (at..at + 1, 1)
            }
            Segment::Slice { start, end, stride } => {
                let count = value.count();
                (position(start, count)..position(end, count), stride)
            }
        };
        for (nth, (step, child)) in or_break(value.slice(self.budget, range))?.enumerate() {
            or_break(self.budget.spend(1))?;
            let is_selected = match segment {
                Segment::Filter(test) => or_break(self.passes(test, child))?,
                _ => nth % stride == 0,
            };
            if is_selected {
                visit((step, child))?;
            }
        }
        Continue(())
    }

    fn passes(&self, test: &'a Test<'_>, child: Value<'a>) -> Result<bool> {
        self.budget.spend(1)?;
        match test {
            Test::Any(tests) | Test::All(tests) => {
                let neutral = Ok(matches!(test, Test::All(_)));
                let mut results = tests.iter().map(|it| self.passes(it, child));
                results.find(|it| *it != neutral).unwrap_or(neutral)
            }
            Test::Not(test) => Ok(!self.passes(test, child)?),
            Test::Exists(term) => self.any_value(term, child, &mut |_| Ok(true)),
            Test::Holds(left, relation, right) => self.any_value(left, child, &mut |one| {
                self.any_value(right, child, &mut |other| self.holds(one, *relation, other))
            }),
        }
    }

    fn holds(&self, one: Value<'a>, relation: Relation, other: Value<'a>) -> Result<bool> {
        match (relation, one.kind(), other.kind()) {
            (Relation::Equal, ..) => one.equals(self.budget, other, false),
            (Relation::Order(is_wanted), ..) => {
                Ok(one.compare(self.budget, other)?.is_some_and(is_wanted))
            }
            (Relation::Matches(at), Kind::String(text), Kind::String(pattern)) => {
                match (
                    self.patterns
                        .borrow_mut()
                        .matches(self.budget, pattern, text)?,
                    at,
                ) {
                    (None, Some(at)) => Err(Error::at(at, "expected a regular expression")),
                    (is_match, _) => Ok(is_match == Some(true)),
                }
            }
            (Relation::Matches(_), ..) => Ok(false),
        }
    }

    /// Whether a value of a term is wanted.
    fn any_value(
        &self,
        term: &'a Term<'_>,
        child: Value<'a>,
        is_wanted: &mut dyn FnMut(Value<'a>) -> Result<bool>,
    ) -> Result<bool> {
        match term {
            Term::Constant(bytes) => is_wanted(Value::of_bytes(bytes)),
            Term::FromChild(segments) => self.any_match(segments, child, is_wanted),
            Term::FromRoot(segments) => self.any_match(segments, self.root, is_wanted),
        }
    }

    fn any_match(
        &self,
        segments: &'a [Segment<'_>],
        from: Value<'a>,
        is_wanted: &mut dyn FnMut(Value<'a>) -> Result<bool>,
    ) -> Result<bool> {
        let walked = self.walk(
            segments,
            Place(None),
            from,
            &mut |_, value| match is_wanted(value) {
                Ok(false) => Continue(()),
                result => Break(result.map(drop)),
            },
        );
        Ok(walked.break_value().transpose()?.is_some())
    }
}
