//! The changes of one command, as the log has them: a tree with the shape of the changed parts of the document.
//!
//! ```text
//! patch    change, the number of children, a step and a patch for each
//! step     0 and a name as a flat string; or the position plus 1
//! change   0 none │ 1 set, value │ 2 remove │ 3 append, string │ 4 insert, position, array │ 5 keep, start, end
//! ```
//!
//! Numbers are varints, and values flat. All positions are those before the command, so the changes have no order, and
//! one pass applies them all. New members are added in the order of their steps.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use super::build::{put_string, put_varint};
use super::flat::{DEPTH_MAX, Flat, Kind, Step, take_varint};

/// The change of one value. Its bytes are a flat value.
#[derive(Debug, Clone, Default)]
pub(super) enum Change<'a> {
    #[default]
    None,
    /// Replaces a value, or adds a member.
    Set(Cow<'a, [u8]>),
    Remove,
    /// Appends a string to a string.
    Append(&'a [u8]),
    /// Inserts the elements of an array before a position.
    Insert(usize, &'a [u8]),
    /// Removes the elements outside of a range.
    Keep(Range<usize>),
}

/// The changes of a value and of its descendants.
#[derive(Debug, Default)]
pub struct Patch<'a> {
    pub(super) change: Change<'a>,
    /// In the order of their creation. They do not count if the value is set or removed.
    pub(super) children: Vec<(Step<'a>, Patch<'a>)>,
    /// The positions in `children`, except the first one: most patches have no other.
    later: BTreeMap<Step<'a>, usize>,
}

impl<'a> Patch<'a> {
    /// The position of a step in `children`.
    #[inline]
    pub(super) fn find(&self, step: Step<'_>) -> Option<usize> {
        match self.children.first()?.0 == step {
            true => Some(0),
            false => self.later.get(&step).copied(),
        }
    }

    /// The patch of a child, which is created if necessary.
    pub(super) fn child(&mut self, step: Step<'a>) -> &mut Patch<'a> {
        let at = self.find(step).unwrap_or_else(|| {
            match self.children.len() {
                0 => self.children.reserve_exact(1),
                at => _ = self.later.insert(step, at),
            }
            self.children.push((step, Patch::default()));
            self.children.len() - 1
        });
        &mut self.children[at].1
    }

    pub(super) fn removes(&self) -> bool {
        matches!(self.change, Change::Remove)
    }

    pub(super) fn replaces(&self) -> bool {
        matches!(self.change, Change::Set(_) | Change::Remove)
    }

    /// The number of values that are set or removed, without those within others.
    pub(super) fn replaced(&self) -> usize {
        match self.replaces() {
            true => 1,
            false => self.children.iter().map(|(_, it)| it.replaced()).sum(),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (numbers, value): (&[usize], &[u8]) = match &self.change {
            Change::None => (&[0], &[]),
            Change::Set(value) => (&[1], value),
            Change::Remove => (&[2], &[]),
            Change::Append(string) => (&[3], string),
            Change::Insert(at, array) => (&[4, *at], array),
            Change::Keep(range) => (&[5, range.start, range.end], &[]),
        };
        out.reserve(value.len() + 32);
        numbers.iter().for_each(|&it| put_varint(out, it));
        out.extend_from_slice(value);
        let children = if self.replaces() {
            &[]
        } else {
            &self.children[..]
        };
        put_varint(out, children.len());
        for (step, patch) in children {
            match *step {
                Step::Index(at) => put_varint(out, at + 1),
                Step::Name(name) => {
                    out.push(0);
                    put_string(out, name);
                }
            }
            patch.encode(out);
        }
    }

    /// The flat value by which a patch from [`run`](super::writes::run) replaces the whole document, if it does.
    pub fn new_root(bytes: &[u8]) -> Option<&[u8]> {
        bytes.strip_prefix(&[1])?.strip_suffix(&[0])
    }

    /// The patch in bytes from a disk or another node; `None` if they are malformed, or a value is not
    /// [valid](Flat::is_valid) at its depth. Repeated names within a value are not detected.
    pub fn decode(mut bytes: &'a [u8]) -> Option<Patch<'a>> {
        Patch::take(&mut bytes, 0).filter(|_| bytes.is_empty())
    }

    fn take(bytes: &mut &'a [u8], depth: usize) -> Option<Patch<'a>> {
        let is_string = |kind: Kind<'_>| matches!(kind, Kind::String(_));
        let change = match take_varint(bytes).filter(|_| depth <= DEPTH_MAX)? {
            0 => Change::None,
            1 => Change::Set(take_value(bytes, depth, |_| true)?.into()),
            2 => Change::Remove,
            3 => Change::Append(take_value(bytes, depth, is_string)?),
            4 => Change::Insert(
                take_varint(bytes)?,
                take_value(bytes, depth, |it| it == Kind::Array)?,
            ),
            5 => Change::Keep(take_varint(bytes)?..take_varint(bytes)?),
            _ => return None,
        };
        let mut patch = Patch {
            change,
            ..Patch::default()
        };
        for _ in 0..take_varint(bytes)? {
            let step = match take_varint(bytes)? {
                0 => Step::Name(Flat::of(take_value(bytes, depth, is_string)?).body),
                after => Step::Index(after - 1),
            };
            // A removal would move the positions in the change of its array.
            let may_remove = matches!(patch.change, Change::None);
            *patch.child(step) =
                Patch::take(bytes, depth + 1).filter(|it| may_remove || !it.removes())?;
        }
        Some(patch)
    }
}

/// Removes a valid value of a wanted type from the start of `bytes`.
fn take_value<'a>(
    bytes: &mut &'a [u8],
    depth: usize,
    is_wanted: fn(Kind<'_>) -> bool,
) -> Option<&'a [u8]> {
    let all = *bytes;
    Flat::take(bytes).filter(|it| is_wanted(it.kind()) && it.is_valid(depth))?;
    Some(&all[..all.len() - bytes.len()])
}
