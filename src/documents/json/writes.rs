//! Commands that change a document, as functions from the document to a reply and a [patch](super::patch).
//!
//! Every match is changed, also with a legacy path. Each result is computed from the document before the command, so a
//! value that is matched twice is changed once.

use std::cmp::Reverse;

use super::answer::Answer;
use super::budget::Budget;
use super::build::{self, Open, built};
use super::command::{Update, Write};
use super::error::{Error, NO_ARRAY, NO_KEY, Result, TOO_DEEP};
use super::flat::{self, DEPTH_MAX, Flat, Kind, Step};
use super::number::Number;
use super::patch::{Change, Patch};
use super::path::{Path, Segment};
use super::print::{self, Style};
use super::select::{self, Place};
use super::value::{Value, nearest, position};

/// The cost of adding one change to a patch.
const CHANGE_COST: usize = 32;

/// The result of a write.
#[derive(Debug)]
pub struct Outcome {
    /// Its reply.
    pub answer: Answer,
    /// Its encoded patch, if it counts as a change of the key.
    pub patch: Option<Vec<u8>>,
}

/// Plans a write to the document of a key, if that exists.
///
/// # Errors
/// The reply of a command that fails.
pub fn run(
    budget: &Budget,
    root: Option<Value<'_>>,
    Write { path, update }: &Write<'_>,
) -> Result<Outcome> {
    let mut plan = Plan {
        budget,
        path,
        patch: Patch::default(),
        is_change: false,
    };
    let answer = match (root, update) {
        (_, Update::Set { value, must_exist }) => plan.set(root, value, *must_exist, false)?,
        (_, Update::Merge(value)) => plan.set(root, value, None, true)?,
        (None, Update::Delete) => Answer::Integer(0),
        (None, _) => return Err(NO_KEY),
        (Some(root), Update::Delete) => plan.delete(root)?,
        (Some(root), Update::Clear) => plan.clear(root)?,
        (Some(root), _) => plan.update_all(root, update)?,
    };
    Ok(Outcome {
        answer,
        patch: plan.is_change.then(|| built(|out| plan.patch.encode(out))),
    })
}

struct Plan<'a> {
    budget: &'a Budget,
    path: &'a Path<'a>,
    patch: Patch<'a>,
    /// Also set by a merge that changes no value.
    is_change: bool,
}

impl<'a> Plan<'a> {
    fn change(&mut self, place: Place<'_, 'a>, change: Change<'a>) -> Result<()> {
        let steps = place.steps();
        let value = match &change {
            Change::Set(value) => Some(Flat::of(value)),
            Change::Append(value) | Change::Insert(_, value) => Some(Flat::of(value)),
            _ => None,
        };
        self.budget.spend(CHANGE_COST)?;
        self.budget
            .spend_bytes(value.map_or(0, |it| it.body.len()))?;
        // The parser has checked the depth of a new root.
        let is_checked = steps.is_empty() && matches!(change, Change::Set(_));
        if !is_checked && steps.len() + value.map_or(0, Flat::depth) > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        self.budget.spend(value.map_or(0, Flat::count))?;
        let mut patch = &mut self.patch;
        for step in steps {
            self.budget
                .spend_bytes(step.name().map_or(0, <[u8]>::len))?;
            patch = patch.child(step);
        }
        // The merge of an outer match has come first, and counts.
        if !patch.replaces() {
            patch.change = change;
        }
        self.is_change = true;
        Ok(())
    }

    fn replace(&mut self, place: Place<'_, 'a>, put: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        self.change(place, Change::Set(built(put).into()))
    }

    /// JSON.SET and JSON.MERGE: changes the matches, or else creates the key or a member.
    fn set(
        &mut self,
        root: Option<Value<'a>>,
        value: &'a [u8],
        must_exist: Option<bool>,
        merges: bool,
    ) -> Result<Answer> {
        if let Some(root) = root.filter(|_| must_exist != Some(false)) {
            select::each_place(
                self.budget,
                root,
                &self.path.segments,
                |place, old| match merges {
                    true => self.merge(place, Some(old), Flat::of(value)),
                    false => self.change(place, Change::Set(value.into())),
                },
            )?;
        }
        if !self.is_change && must_exist != Some(true) {
            self.create(root, value)?;
        }
        Ok(if self.is_change {
            Answer::Simple("OK")
        } else {
            Answer::Nil
        })
    }

    /// Creates the value of the path, if it is missing and its object exists. As in Redis, a merge then keeps nulls.
    fn create(&mut self, root: Option<Value<'a>>, value: &'a [u8]) -> Result<()> {
        let (budget, segments) = (self.budget, &self.path.segments[..]);
        let is_static = segments
            .iter()
            .all(|it| matches!(it, Segment::Name(_) | Segment::Index(_)));
        match (root, segments) {
            (None, []) => self.change(Place(None), Change::Set(value.into())),
            (None, _) => Err(Error::Rejected("new objects must be created at the root")),
            _ if !is_static => Err(Error::Rejected("wrong static path")),
            (Some(root), [parent @ .., Segment::Name(name)]) => {
                select::each_place(budget, root, parent, |place, object| {
                    match object.kind() == Kind::Object && object.member(budget, name)?.is_none() {
                        true => {
                            self.change(place.child(Step::Name(name)), Change::Set(value.into()))
                        }
                        false => Ok(()),
                    }
                })
            }
            (Some(root), _) => match select::first(budget, root, self.path)? {
                Some(_) => Ok(()),
                None => Err(Error::Rejected("array index out of range")),
            },
        }
    }

    /// A merge patch (RFC 7396).
    fn merge(&mut self, place: Place<'_, 'a>, old: Option<Value<'a>>, new: Flat<'a>) -> Result<()> {
        let Some(old) = old.filter(|it| it.kind() == Kind::Object && new.kind() == Kind::Object)
        else {
            self.budget.spend_bytes(new.body.len())?;
            return self.replace(place, |out| put_without_nulls(out, new));
        };
        self.is_change = true;
        for (step, child) in new.children() {
            match (
                old.member(self.budget, step.name().unwrap_or_default())?,
                child.kind(),
            ) {
                (None, Kind::Null) => {}
                (Some(_), Kind::Null) => self.change(place.child(step), Change::Remove)?,
                (member, _) => self.merge(place.child(step), member, child)?,
            }
        }
        Ok(())
    }

    /// As in Redis, the key is deleted with the last child of its root.
    fn delete(&mut self, root: Value<'a>) -> Result<Answer> {
        select::each_place(self.budget, root, &self.path.segments, |place, _| {
            self.change(place, Change::Remove)
        })?;
        let count = self.patch.replaced();
        if count > 0
            && self
                .patch
                .children
                .iter()
                .filter(|(_, it)| it.removes())
                .count()
                == root.count()
        {
            self.patch.change = Change::Remove;
        }
        Ok(Answer::count(count))
    }

    fn clear(&mut self, root: Value<'a>) -> Result<Answer> {
        select::each_place(
            self.budget,
            root,
            &self.path.segments,
            |place, value| match value.kind() {
                Kind::Number(number) if number.to_f64() != 0.0 => {
                    self.replace(place, |out| build::put_number(out, Number::Integer(0)))
                }
                _ if value.count() == 0 => Ok(()),
                Kind::Array => self.replace(place, |out| Open::new(out, flat::ARRAY).close(out)),
                _ => self.replace(place, |out| Open::new(out, flat::OBJECT).close(out)),
            },
        )?;
        Ok(Answer::count(self.patch.replaced()))
    }

    /// Runs a command that has a result for each match of one type.
    fn update_all(&mut self, root: Value<'a>, update: &'a Update) -> Result<Answer> {
        if self.path.is_legacy && !matches!(update, Update::Compute { is_resp3: true, .. }) {
            return self.update_legacy(root, update);
        }
        let mut answers = Vec::new();
        select::each_place(self.budget, root, &self.path.segments, |place, value| {
            answers.push(self.update(place, value, update)?.unwrap_or(Answer::Nil));
            Ok(())
        })?;
        if !matches!(
            update,
            Update::Compute {
                is_resp3: false,
                ..
            }
        ) {
            return Ok(Answer::Array(answers));
        }
        let numbers = answers.iter().map(|it| {
            if let Answer::Bulk(text) = it {
                &text[..]
            } else {
                b"null"
            }
        });
        Ok(Answer::Bulk(
            [b"[", &numbers.collect::<Vec<_>>().join(&b',')[..], b"]"].concat(),
        ))
    }

    /// The reply is the result for the match that Redis changes last.
    fn update_legacy(&mut self, root: Value<'a>, update: &'a Update) -> Result<Answer> {
        let moves_elements = matches!(
            update,
            Update::Insert { index: Some(_), .. } | Update::Pop { .. } | Update::Trim { .. }
        );
        let mut last = None;
        select::each_place(self.budget, root, &self.path.segments, |place, value| {
            if let Some(answer) = self.update(place, value, update)? {
                let rank = if moves_elements {
                    rank_of(place)
                } else {
                    Vec::new()
                };
                for (_, step) in &rank {
                    self.budget
                        .spend_bytes(step.name().map_or(0, <[u8]>::len))?;
                }
                if last.as_ref().is_none_or(|(lowest, _)| rank <= *lowest) {
                    last = Some((rank, answer));
                }
            }
            Ok(())
        })?;
        last.map(|(_, answer)| answer).ok_or(match update {
            Update::Toggle => Error::Rejected("Path does not exist or not a bool"),
            Update::Compute { .. } => {
                Error::Rejected("Path does not exist or does not contains a number")
            }
            Update::Append(_) => Error::Rejected("Path does not exist or not a string"),
            _ => NO_ARRAY,
        })
    }

    /// Changes one match, and returns its result; `None` if it has another type than the command needs.
    fn update(
        &mut self,
        place: Place<'_, 'a>,
        value: Value<'a>,
        update: &'a Update,
    ) -> Result<Option<Answer>> {
        let count = value.count();
        Ok(Some(match (update, value.kind()) {
            (Update::Toggle, Kind::Boolean(old)) => {
                self.replace(place, |out| build::put_boolean(out, !old))?;
                match self.path.is_legacy {
                    true => Answer::Bulk((!old).to_string().into()),
                    false => Answer::Integer((!old).into()),
                }
            }
            (
                &Update::Compute {
                    operator,
                    operand,
                    is_resp3,
                },
                Kind::Number(old),
            ) => {
                let new = old.compute(operator, operand)?;
                self.replace(place, |out| build::put_number(out, new))?;
                match is_resp3 {
                    true => Answer::number(new),
                    false => Answer::Bulk(built(|out| print::put_number(out, new))),
                }
            }
            (Update::Append(more), Kind::String(old)) => {
                self.budget.spend_bytes(old.len())?;
                self.change(place, Change::Append(more))?;
                Answer::count(old.len() + Flat::of(more).body.len())
            }
            (Update::Insert { index, array }, Kind::Array) => {
                if index.is_some_and(|it| it.unsigned_abs() > count as u64) {
                    return Err(Error::Rejected("index out of bounds"));
                }
                self.change(
                    place,
                    Change::Insert(index.map_or(count, |it| position(it, count)), array),
                )?;
                Answer::count(count + Flat::of(array).count())
            }
            (&Update::Pop { index, format }, Kind::Array) => match value
                .slice(self.budget, nearest(index, count)..count)?
                .next()
            {
                Some((step, element)) => {
                    self.change(place.child(step), Change::Remove)?;
                    Answer::of(self.budget, format, Style::default(), element)?
                }
                None => Answer::Nil,
            },
            (&Update::Trim { start, last }, Kind::Array) => {
                let kept = position(start, count)..count.min(nearest(last, count) + 1);
                self.change(place, Change::Keep(kept.clone()))?;
                Answer::count(kept.len())
            }
            _ => return Ok(None),
        }))
    }
}

/// The lowest rank belongs to the array whose elements Redis moves last: an outer one, with low positions and high
/// names.
fn rank_of<'a>(place: Place<'_, 'a>) -> Vec<(Option<Reverse<&'a [u8]>>, Step<'a>)> {
    place
        .steps()
        .into_iter()
        .map(|step| (step.name().map(Reverse), step))
        .collect()
}

/// Appends a value without the members that are null, except for those within arrays.
fn put_without_nulls(out: &mut Vec<u8>, value: Flat<'_>) {
    if value.kind() != Kind::Object {
        return build::put_flat(out, value);
    }
    let mut object = Open::new(out, flat::OBJECT);
    for (step, child) in value.children().filter(|(_, it)| it.kind() != Kind::Null) {
        object.add(out, step);
        put_without_nulls(out, child);
    }
    object.close(out);
}
