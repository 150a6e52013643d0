//! The effects of [module types](crate::command::modules).
//!
//! A type is a file or a folder in `modules/` and its name in the list below. It has `EFFECTS`, which change a key only
//! through [`ModuleKey`]. Undo, snapshots, loans and moves treat its values like strings and lists.

mod filters;
pub mod key;
mod sketch;

use std::borrow::Cow;

use super::stored_key::StoredKey;
use super::structures::large::Large;
use super::visit::Visit;
use super::{Entry, WRONG_TYPE};
use crate::command::modules::{MODULE_TYPES, ModuleCall, ModuleType};
use crate::command::op::{Action, Encoding};
use crate::wire::rdb::value::{Module, Part, Value};
use crate::wire::reply::Reply;
use key::{Content, ModuleKey, Stored};

macro_rules! module_effects {
    ($($name:ident)*) => {
        $(pub mod $name;)*

        const ALL: &[&Effects] = &[$(&$name::EFFECTS),*];
    };
}

module_effects! { json bloom cuckoo cms topk tdigest suggestions }

/// The error reply of a call.
pub type Rejection = Cow<'static, str>;

/// Executes an operation, and writes its reply. After an error, it has neither replied nor changed the key.
pub type Apply = fn(ModuleKey<'_, '_, '_>, ModuleCall<'_>, &mut Reply<'_>) -> Result<(), Rejection>;

/// Replies to a [planned](crate::command::modules::Planned) write, and returns its plan if it changes the key. After an
/// error, it has not replied. Beside the value, it gets the bytes of the command's earlier plans for the same key.
pub type Plan = fn(
    (Option<Stored<'_>>, usize),
    ModuleCall<'_>,
    &mut Reply<'_>,
) -> Result<Option<Vec<u8>>, Rejection>;

/// The bytes of a source of a merge, if it exists; an error if it has another type.
pub type Source<'a> = Result<Option<&'a [u8]>, &'static str>;

/// Computes the result of a [merge](crate::command::modules::Merge) from the bytes of its destination and its sources.
pub type Merged = fn(Option<&[u8]>, &[Source<'_>], ModuleCall<'_>) -> Result<Vec<u8>, &'static str>;

/// Turns a string that may be as long as the whole value into a part of a dump.
pub type Keep<'k> = &'k mut dyn FnMut(&[u8]) -> Part;

/// What a module type does with its values.
pub struct Effects {
    /// The type.
    pub of: &'static ModuleType,
    /// Every replica repeats a write, so it may depend only on the key and the call. Its arguments may come from a
    /// disk or another node: invalid ones are an error.
    pub apply: Apply,
    /// The length of a value after a write that may pad it, given its bytes. These are empty for a remote key.
    /// A leader that lacks so much memory rejects the write.
    pub bytes_after: fn(Option<&[u8]>, ModuleCall<'_>) -> Option<usize>,
    /// The operations that treat a key of another type as missing. They never create a key.
    pub ignores_other_types: &'static [u8],
    /// If the type has planned writes.
    pub plan: Option<Plan>,
    /// If the type has a write that reads other keys.
    pub merge: Option<Merged>,
    /// The value as SQL has it, if it has a text.
    pub text: Option<fn(Stored<'_>) -> Vec<u8>>,
    /// The version of the format of a value in a dump, and its parts.
    pub save: fn(Stored<'_>, Keep<'_>) -> (u16, Vec<Part>),
    /// The value with these parts in a dump, in a version of its format; `None` if they are invalid.
    pub load: fn(u16, &[Part]) -> Option<Content>,
}

const _: () = assert!(
    ALL.len() == MODULE_TYPES.len(),
    "each module type has its effects"
);

fn effects(number: u8) -> Option<&'static Effects> {
    ALL.iter().copied().find(|it| it.of.number == number)
}

/// Whether a key is missing, or has the type of a call.
pub fn fits(stored: Option<StoredKey<'_>>, call: ModuleCall<'_>) -> bool {
    stored.is_none_or(|it| it.module_head() == Some(&[call.number]))
}

/// The [length](Effects::bytes_after) to which a write pads the value of a key.
pub fn bytes_after(stored: Option<StoredKey<'_>>, call: ModuleCall<'_>) -> Option<usize> {
    let effects = effects(call.number).filter(|_| fits(stored, call))?;
    let padded = stored.filter(|it| it.encoding.is_bytes());
    let bytes = padded.and_then(|it| Stored::of(it.read()).as_bytes());
    (effects.bytes_after)(bytes, call)
}

/// See [`Plan`].
///
/// # Errors
/// The reply of a write that fails.
pub fn plan(
    (stored, planned_bytes): (Option<StoredKey<'_>>, usize),
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<Option<Vec<u8>>, Rejection> {
    let plan = effects(call.number).and_then(|it| it.plan);
    match fits(stored, call) {
        true => plan.expect("the type has planned writes")(
            (stored.map(|it| Stored::of(it.read())), planned_bytes),
            call,
            reply,
        ),
        false => Err(WRONG_TYPE.into()),
    }
}

/// The [result](Merged) of a merge.
///
/// # Errors
/// The reply of a merge that fails.
pub fn merged<'a>(
    destination: Option<StoredKey<'a>>,
    sources: impl Iterator<Item = Option<StoredKey<'a>>>,
    call: ModuleCall<'_>,
) -> Result<Vec<u8>, &'static str> {
    let bytes = |stored: Option<StoredKey<'a>>| match fits(stored, call) {
        true => Ok(stored.and_then(|it| Stored::of(it.read()).as_bytes())),
        false => Err(WRONG_TYPE),
    };
    let (merge, sources) = (
        effects(call.number).and_then(|it| it.merge),
        Vec::from_iter(sources.map(bytes)),
    );
    merge.expect("the type has a merge")(bytes(destination)?, &sources, call)
}

/// The text of a whole value, if it has a module type with one.
pub(super) fn text(entry: Entry<'_>) -> Option<Vec<u8>> {
    Some(with_tree(
        entry,
        effects(entry.module_type()?.number)?.text?,
    ))
}

/// Reads a value. The joined parts of a snapshot first become a tree: a search in flat records takes linear time.
fn with_tree<R>(entry: Entry<'_>, read: impl FnOnce(Stored<'_>) -> R) -> R {
    let tree = match entry.large {
        None => Large::from_flat(entry.encoding, entry.value),
        Some(_) => None,
    };
    let large = entry.large.or(tree.as_ref());
    read(Stored::of(Entry { large, ..entry }))
}

/// Applies an operation of a module type.
pub(super) fn apply(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let (Action::ModuleRead { call } | Action::ModuleWrite { call }) = *action else {
        unreachable!("the table of operations names another type");
    };
    let effects = effects(call.number).expect("a call has a known type");
    if !fits(visit.stored(), call) {
        match effects.ignores_other_types.contains(&call.operation) {
            true => visit.ignore_entry(),
            false => return reply.error(WRONG_TYPE),
        }
    }
    let key = ModuleKey::new(visit, effects.of, action.is_write());
    if let Err(text) = (effects.apply)(key, call, reply) {
        reply.error(&text);
    }
}

/// The value of a module type, as a dump has it.
pub fn saved(entry: Entry<'_>, keep: Keep<'_>) -> Value {
    let Some(effects) = entry.module_type().and_then(|it| effects(it.number)) else {
        return Value::Other("value of an unknown module type".into());
    };
    let (version, parts) = with_tree(entry, |stored| (effects.save)(stored, keep));
    Value::Module(Box::new(Module {
        name: effects.of.name.to_owned(),
        version,
        parts,
    }))
}

/// The first chunk of `SCANDUMP`, if the value is a filter.
pub fn first_chunk(entry: Entry<'_>) -> Option<Vec<u8>> {
    let number = entry.module_type()?.number;
    let filter = Stored::of(entry).as_bytes()?;
    if number == bloom::EFFECTS.of.number {
        return Some(bloom::dump::first_chunk(filter));
    }
    let header = filter.get(..cuckoo::layout::HEADER_BYTES)?;
    (number == cuckoo::EFFECTS.of.number).then(|| header.to_vec())
}

/// The most memory that it takes to store a value from a dump: its copies, and the records of its elements.
pub fn loading_bytes(module: &Module) -> usize {
    const COPIES: usize = 3;
    COPIES * module.bytes() + json::parsing_bytes(module)
}

/// The encoding and the flat value of a value from a dump; `None` if it is invalid.
pub fn loaded(module: &Module) -> Option<(Encoding, Vec<u8>)> {
    let effects = effects(ModuleType::named(&module.name)?.number)?;
    (effects.load)(module.version, &module.parts)?.flat(effects.of)
}
