//! The effects of [module types](crate::command::modules).
//!
//! A type is a file or a folder in `modules/` and its name in the list below. It has `EFFECTS`, which change a key only
//! through [`ModuleKey`]. Undo, snapshots, loans and moves treat its values like strings and lists.

pub mod key;

use super::visit::Visit;
use super::{Entry, WRONG_TYPE};
use crate::command::modules::{MODULE_TYPES, ModuleCall, ModuleType};
use crate::command::op::{Action, Encoding};
use crate::wire::rdb::value::{Module, Part, Value};
use crate::wire::reply::Reply;
use key::{Content, ModuleKey, Stored};

macro_rules! module_effects {
    ($($name:ident)*) => {
        $(mod $name;)*

        const ALL: &[&Effects] = &[$(&$name::EFFECTS),*];
    };
}

module_effects! {}

/// Executes an operation, and writes its reply. After an error, it has neither replied nor changed the key.
pub type Apply =
    fn(ModuleKey<'_, '_, '_>, ModuleCall<'_>, &mut Reply<'_>) -> Result<(), &'static str>;

/// What a module type does with its values.
pub struct Effects {
    /// The type.
    pub of: &'static ModuleType,
    /// Every replica repeats a write, so it may depend only on the key and the call. Its arguments may come from a
    /// disk or another node: invalid ones are an error.
    pub apply: Apply,
    /// The version of the format of a value in a dump, and its parts.
    pub save: fn(Stored<'_>) -> (u16, Vec<Part>),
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

/// Applies an operation of a module type to a key that is missing, or has some module type.
pub(super) fn apply(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let (Action::ModuleRead { call } | Action::ModuleWrite { call }) = *action else {
        unreachable!("the table of operations names another type");
    };
    let effects = effects(call.number).expect("a call has a known type");
    if visit
        .entry()
        .is_some_and(|it| it.module_head() != Some(&[call.number]))
    {
        return reply.error(WRONG_TYPE);
    }
    let key = ModuleKey::new(visit, effects.of, action.is_write());
    if let Err(text) = (effects.apply)(key, call, reply) {
        reply.error(text);
    }
}

/// The value of a module type, as a dump has it.
pub(super) fn saved(entry: Entry<'_>) -> Value {
    let Some(effects) = entry.module_type().and_then(|it| effects(it.number)) else {
        return Value::Other("value of an unknown module type".into());
    };
    let (name, (version, parts)) = (
        effects.of.name.to_owned(),
        (effects.save)(Stored::of(entry)),
    );
    Value::Module(Box::new(Module {
        name,
        version,
        parts,
    }))
}

/// The encoding and the flat value of a value from a dump; `None` if it is invalid.
pub(super) fn loaded(module: &Module) -> Option<(Encoding, Vec<u8>)> {
    let effects = effects(ModuleType::named(&module.name)?.number)?;
    (effects.load)(module.version, &module.parts)?.flat(effects.of)
}
