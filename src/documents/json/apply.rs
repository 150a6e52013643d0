//! Applies a [patch](super::patch) to a document. That cannot fail: a change that does not fit its value is skipped.
//!
//! A flat value is copied with its changes. A container gets records of its own when it exceeds its [size](Sizes), and
//! keeps them until it is replaced.

use std::collections::VecDeque;
use std::ops::Range;

use super::build::{self, Open, put_flat};
use super::flat::{self, Flat, Kind, Step};
use super::patch::{Change, Patch};
use super::records::{self, Container, Member, RecordsMut, Slot};
use super::value::Value;

/// The most bytes of flat containers. They affect the time and the memory of commands, but no value.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    /// Of a whole document, and of a packed array.
    pub document: usize,
    /// Of any other container in a large document.
    pub child: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            document: 32 << 10,
            child: 2 << 10,
        }
    }
}

impl Sizes {
    /// Whether a document with this root has records.
    pub fn is_large(self, root: Flat<'_>) -> bool {
        root.is_container() && root.body.len() > self.document
    }

    fn is_large_child(self, value: Flat<'_>) -> bool {
        let bytes_max = if value.tag == flat::PACKED {
            self.document
        } else {
            self.child
        };
        value.is_container() && value.body.len() > bytes_max
    }
}

/// A whole document, in the form in which it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Document {
    /// A [flat] value.
    Flat(Vec<u8>),
    /// Its [`records`].
    Large(Vec<Vec<u8>>),
}

impl Document {
    /// The document with a flat value.
    pub fn new(sizes: Sizes, bytes: Vec<u8>) -> Document {
        let root = Flat::of(&bytes);
        if !sizes.is_large(root) {
            return Document::Flat(bytes);
        }
        let mut records = Vec::new();
        each_record(sizes, root, 0, &mut |it| records.push(it.to_vec()));
        Document::Large(records)
    }

    /// Its outermost value.
    pub fn root(&self) -> Value<'_> {
        match self {
            Document::Flat(bytes) => Value::of_bytes(bytes),
            Document::Large(records) => Value::of_records(records),
        }
    }
}

/// What a patch does to a key.
#[derive(Debug)]
pub enum Effect {
    /// The key has this document afterwards, or none.
    Replace(Option<Document>),
    /// The caller passes the records of the key to [`edit`].
    Edit,
}

/// The effect of a patch on a key that has this document, or none.
pub fn effect(sizes: Sizes, root: Option<Value<'_>>, patch: &Patch<'_>) -> Effect {
    let bytes = match (&patch.change, root) {
        (Change::Set(value), _) => value.to_vec(),
        (Change::Remove, _) | (_, None) => return Effect::Replace(None),
        (_, Some(Value::Flat(root))) => patched(root, patch),
        (_, Some(Value::Large(..))) => return Effect::Edit,
    };
    Effect::Replace(Some(Document::new(sizes, bytes)))
}

/// Applies a patch whose effect is [`Effect::Edit`].
pub fn edit(sizes: Sizes, records: &mut dyn RecordsMut, patch: &Patch<'_>) {
    let root = Container::root(records);
    Editor { records, sizes }.edit(root, patch);
}

fn patched(old: Flat<'_>, patch: &Patch<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(old.body.len() + 64);
    put_patched(&mut out, old, patch);
    out
}

fn put_patched(out: &mut Vec<u8>, old: Flat<'_>, patch: &Patch<'_>) {
    match (&patch.change, old.kind()) {
        (Change::Set(value), _) => out.extend_from_slice(value),
        (Change::Append(more), Kind::String(text)) => {
            build::put_string(out, &[text, Flat::of(more).body].concat());
        }
        (_, Kind::Object) => put_object(out, old, patch),
        (_, Kind::Array) => put_array(out, old, patch),
        _ => put_flat(out, old),
    }
}

/// Appends a child unless the patch of its container removes it. Returns its position in that patch.
#[inline]
fn put_child(
    out: &mut Vec<u8>,
    container: &mut Open,
    patch: &Patch<'_>,
    (step, old): (Step<'_>, Flat<'_>),
) -> Option<usize> {
    let at = patch.find(step);
    let own = at.map(|at| &patch.children[at].1);
    if !own.is_some_and(Patch::removes) {
        container.add(out, step);
        match own {
            Some(own) => put_patched(out, old, own),
            None => put_flat(out, old),
        }
    }
    at
}

fn put_object(out: &mut Vec<u8>, old: Flat<'_>, patch: &Patch<'_>) {
    let (mut object, mut is_new) = (
        Open::new(out, flat::OBJECT),
        vec![true; patch.children.len()],
    );
    for at in old
        .children()
        .filter_map(|it| put_child(out, &mut object, patch, it))
    {
        is_new[at] = false;
    }
    for ((step, own), is_new) in patch.children.iter().zip(is_new) {
        if let (Step::Name(_), Change::Set(value), true) = (step, &own.change, is_new) {
            object.add(out, *step);
            out.extend_from_slice(value);
        }
    }
    object.close(out);
}

fn put_array(out: &mut Vec<u8>, old: Flat<'_>, patch: &Patch<'_>) {
    let kept = kept(patch, old.count());
    let (mut array, mut elements) = (
        Open::new(out, flat::ARRAY),
        old.children().take(kept.end).skip(kept.start),
    );
    if let Change::Insert(at, new) = patch.change {
        for element in elements.by_ref().take(at) {
            put_child(out, &mut array, patch, element);
        }
        for (_, element) in Flat::of(new).children() {
            array.add_element();
            put_flat(out, element);
        }
    }
    for element in elements {
        put_child(out, &mut array, patch, element);
    }
    array.close(out);
}

/// The range of an array of `count` elements that its own change keeps.
fn kept(patch: &Patch<'_>, count: usize) -> Range<usize> {
    match &patch.change {
        Change::Keep(range) => range.start.min(range.end).min(count)..range.end.min(count),
        _ => 0..count,
    }
}

/// Changes the records of a large document.
struct Editor<'r> {
    records: &'r mut dyn RecordsMut,
    sizes: Sizes,
}

impl Editor<'_> {
    fn edit(&mut self, container: Container, patch: &Patch<'_>) {
        if !container.is_object {
            return self.edit_array(container, patch);
        }
        for (step, own) in &patch.children {
            let Step::Name(name) = *step else { continue };
            match (container.find(self.records, name), &own.change) {
                (Ok((at, name_at)), Change::Remove) => {
                    self.records.remove(name_at..name_at + 1);
                    self.remove(container, at..at + 1);
                }
                (Ok((at, _)), _) => self.edit_child(container, at, own),
                (Err(name_at), Change::Set(value)) => {
                    let members = container.children(self.records);
                    let last = members
                        .clone()
                        .last()
                        .and_then(|at| container.split(self.records.record(at)).0);
                    let member = (last.map_or(0, |(serial, _)| serial + 1), name);
                    let record = self.child_record(container, Some(member), Flat::of(value));
                    self.records.insert(
                        name_at,
                        &build::built(|out| container.put_name_record(out, member)),
                    );
                    self.records.insert(members.end, &record);
                }
                (Err(_), _) => {}
            }
        }
    }

    fn edit_array(&mut self, array: Container, patch: &Patch<'_>) {
        let (all, mut removed) = (array.children(self.records), Vec::new());
        for (step, own) in &patch.children {
            match *step {
                Step::Index(at) if at < all.len() && own.removes() => removed.push(all.start + at),
                Step::Index(at) if at < all.len() => self.edit_child(array, all.start + at, own),
                _ => {}
            }
        }
        removed.sort_unstable();
        for run in removed.chunk_by(|one, next| one + 1 == *next).rev() {
            self.remove(array, run[0]..run[0] + run.len());
        }
        let kept = kept(patch, all.len());
        self.remove(array, all.start + kept.end..all.end);
        self.remove(array, all.start..all.start + kept.start);
        if let Change::Insert(at, new) = patch.change {
            for (at, (_, element)) in
                (all.start + at.min(all.len())..).zip(Flat::of(new).children())
            {
                let record = self.child_record(array, None, element);
                self.records.insert(at, &record);
            }
        }
    }

    /// Changes the child whose record is at a position.
    fn edit_child(&mut self, container: Container, at: usize, patch: &Patch<'_>) {
        let (member, slot) = container.split(self.records.record(at));
        let (new, replaced) = match (slot, &patch.change) {
            (Slot::Flat(_), Change::Set(value)) => (value.to_vec(), None),
            (Slot::Flat(old), _) => (patched(old, patch), None),
            (Slot::Large(child), Change::Set(value)) => (value.to_vec(), Some(child)),
            (Slot::Large(child), _) => return self.edit(child, patch),
        };
        let member = member.map(|(serial, name)| (serial, name.to_vec()));
        replaced.into_iter().for_each(|child| self.release(child));
        let member = member.as_ref().map(|(serial, name)| (*serial, &name[..]));
        let record = self.child_record(container, member, Flat::of(&new));
        self.records.replace(at, &record);
    }

    /// Removes the records of some children, and those of their descendants.
    fn remove(&mut self, container: Container, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let large =
            self.records
                .range(range.clone())
                .filter_map(|it| match container.split(it).1 {
                    Slot::Large(child) => Some(child),
                    Slot::Flat(_) => None,
                });
        for child in large.collect::<Vec<Container>>() {
            self.release(child);
        }
        self.records.remove(range);
    }

    /// Removes all records of a container and of its descendants.
    fn release(&mut self, container: Container) {
        self.remove(container, container.children(self.records));
        self.records.remove(container.all(self.records));
    }

    /// The record of a child. A large one first gets its own records.
    fn child_record(
        &mut self,
        container: Container,
        member: Option<Member<'_>>,
        value: Flat<'_>,
    ) -> Vec<u8> {
        match self.sizes.is_large_child(value) {
            true => container.child_record(member, Slot::Large(self.append(value))),
            false => container.child_record(member, Slot::Flat(value)),
        }
    }

    /// Appends the records of a container and of its large descendants.
    fn append(&mut self, value: Flat<'_>) -> Container {
        let number = records::next_number(self.records);
        each_record(self.sizes, value, number, &mut |it| {
            self.records.insert(self.records.count(), it);
        })
    }
}

/// Passes the records of a container to `push`, and then those of its large descendants, level by level. The container
/// gets the number `next`, which is 0 for a root.
pub fn each_record(
    sizes: Sizes,
    value: Flat<'_>,
    mut next: u64,
    push: &mut dyn FnMut(&[u8]),
) -> Container {
    let mut numbered = |value: Flat<'_>| {
        next += 1;
        Container {
            number: next - 1,
            is_object: value.tag == flat::OBJECT,
        }
    };
    let (first, mut record) = (numbered(value), Vec::new());
    let mut queue = VecDeque::from([(first, value)]);
    while let Some((container, value)) = queue.pop_front() {
        push(&container.head_record());
        let (mut names, mut ranges) = (Vec::new(), Vec::new());
        for (serial, (step, child)) in (0..).zip(value.children()) {
            let member = step.name().map(|name| (serial, name));
            let large = sizes.is_large_child(child).then(|| numbered(child));
            queue.extend(large.map(|it| (it, child)));
            if let Some(member) = member {
                let start = names.len();
                container.put_name_record(&mut names, member);
                ranges.push(start..names.len());
            }
            record.clear();
            container.put_child_record(
                &mut record,
                member,
                large.map_or(Slot::Flat(child), Slot::Large),
            );
            push(&record);
        }
        ranges.sort_unstable_by_key(|it| &names[it.clone()]);
        ranges.into_iter().for_each(|it| push(&names[it]));
    }
    first
}
