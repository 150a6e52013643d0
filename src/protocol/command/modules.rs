//! Module types: data types that Redis has as modules. All of them share one tag in the log, and one type code.
//!
//! A type is a file in `modules/` and its name in the list below. The file has:
//!
//! - `TYPE`, its [`ModuleType`];
//! - a macro with the name of the file, which has the [rows](super::rows) of its commands, with the group `Module`;
//! - their parsers, which return `Action::ModuleRead`, `Action::ModuleWrite`, a [`Planned`] write or a [`Merge`].
//!
//! Its effects are in the storage crate, in `store/modules/`. `tests/toy` has an example.
//!
//! ```text
//! a call in the log: the number of the type, the code of the operation, the arguments after the key as strings
//! ```

use super::binary::{Malformed, Reader};
use super::field::{Field, Line};
use super::strings::Strings;
use crate::wire::request::Args;

macro_rules! next_table {
    ($rows:tt $next:ident $($rest:ident)*) => { $next! { $rows $($rest)* } };
}

/// A name in brackets has commands, but no type.
macro_rules! module_types {
    ($([$untyped:ident])* $($name:ident)*) => {
        $(#[macro_use] pub mod $untyped;)*
        $(#[macro_use] pub mod $name;)*

        /// All module types.
        pub const MODULE_TYPES: &[&ModuleType] = &[$(&$name::TYPE),*];

        macro_rules! module_commands {
            ($rows:tt $generate:ident) => { next_table! { $rows $($name)* $($untyped)* $generate } };
        }
    };
}

module_types! { [search] json bloom cuckoo cms topk tdigest suggestions }

/// The facts of a module type that need no store.
#[derive(Debug)]
pub struct ModuleType {
    /// Its number in stored values and in the log. It never changes.
    pub number: u8,
    /// Its name in the reply of TYPE and in dumps: nine letters, digits, `-` or `_`.
    pub name: &'static str,
    /// The name and the version of its module, as MODULE LIST has them.
    pub module: (&'static str, i64),
    /// What the names of its commands begin with, such as `json.`.
    pub prefix: &'static str,
    /// The ACL category of its commands, such as `@json`.
    pub category: &'static str,
    /// The command name of each operation. A position is a code in the log, and never changes.
    pub operations: &'static [&'static str],
    /// The names of its keyspace notifications, which have the class `d`. Nodes send each other their positions.
    pub events: &'static [&'static str],
    /// Shows a logged write to a key as a command, such as [`ModuleCall::as_command`].
    pub describe: fn(ModuleCall<'_>, &[u8], &mut Line),
    /// The first file format that has the type. Files get it when the type is first used.
    pub format: u16,
}

/// The file format of JSON documents and indexes.
pub const DOCUMENTS_FORMAT: u16 = 8;
/// The file format of filters and sketches.
pub const PROBABILISTIC_FORMAT: u16 = 9;
/// The file format of suggestions, synonyms, dictionaries, tokenizers and vacancies.
pub const SEARCH_BOXES_FORMAT: u16 = 10;

/// The argument of `REPL COMMANDS` with which a balancer announces that it knows the commands of all these types.
pub const COMMANDS_VERSION: u32 = 25;

/// The module of Redis that has the filters and sketches.
pub const PROBABILISTIC_MODULE: (&str, i64) = ("bf", 80800);

const _: () = {
    let mut rest = MODULE_TYPES;
    let mut last = 0;
    while let [first, others @ ..] = rest {
        assert!(
            first.number > last,
            "the numbers of module types ascend from 1"
        );
        assert!(
            first.name.len() == 9,
            "a dump has nine letters for the name of a type"
        );
        (last, rest) = (first.number, others);
    }
};

impl ModuleType {
    fn find(is_it: impl Fn(&ModuleType) -> bool) -> Option<&'static ModuleType> {
        MODULE_TYPES.iter().copied().find(|it| is_it(it))
    }

    /// The type with a number.
    pub fn of(number: u8) -> Option<&'static ModuleType> {
        ModuleType::find(|it| it.number == number)
    }

    /// The type with a name.
    pub fn named(name: &str) -> Option<&'static ModuleType> {
        ModuleType::find(|it| it.name == name)
    }

    /// Whether a type has this name.
    pub fn exists(name: &str) -> bool {
        ModuleType::named(name).is_some()
    }

    /// The type that has a command, whose name may be in upper or lower case.
    pub fn of_command(name: &[u8]) -> Option<&'static ModuleType> {
        ModuleType::find(|it| it.has_command(name))
    }

    /// Whether a command name, in upper or lower case, has its prefix.
    #[inline]
    pub fn has_command(&self, name: &[u8]) -> bool {
        name.get(..self.prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(self.prefix.as_bytes()))
    }

    /// Whether it is a filter or a sketch.
    pub fn is_probabilistic(&self) -> bool {
        self.module == PROBABILISTIC_MODULE
    }

    /// A call of the operation of a command, which the type must have.
    pub fn call_named<'a>(&self, name: &str, args: Args<'a>) -> ModuleCall<'a> {
        let operation = self
            .operations
            .iter()
            .position(|it| it.eq_ignore_ascii_case(name));
        self.call(
            operation.expect("each command has an operation") as u8,
            args,
        )
    }

    /// A call of one of its operations. `args`: the arguments after the key.
    pub fn call<'a>(&self, operation: u8, args: impl Into<Strings<'a>>) -> ModuleCall<'a> {
        assert!(usize::from(operation) < self.operations.len());
        ModuleCall {
            number: self.number,
            operation,
            args: args.into(),
        }
    }
}

/// An operation of a module type, with its arguments.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ModuleCall<'a> {
    /// The number of the type.
    pub number: u8,
    /// The position of the operation in [`ModuleType::operations`].
    pub operation: u8,
    /// The arguments after the key.
    pub args: Strings<'a>,
}

impl ModuleCall<'_> {
    /// Shows a call that is logged with the arguments of its command.
    pub fn as_command(call: ModuleCall<'_>, key: &[u8], line: &mut Line) {
        line.word(call.name().expect("a call has an operation of its type"));
        line.argument(key);
        call.describe(line);
    }

    /// The command name of the operation, if there is one.
    fn name(&self) -> Option<&'static str> {
        ModuleType::of(self.number)?
            .operations
            .get(usize::from(self.operation))
            .copied()
    }
}

/// A write whose effects the leader computes. The log has a call of the same operation for each changed key, with that
/// *plan* as its only argument.
#[derive(Debug, Clone, Copy)]
pub struct Planned<'a> {
    /// The type.
    pub of: &'static ModuleType,
    /// The position of the operation in [`ModuleType::operations`].
    pub operation: u8,
    /// The arguments after the name.
    pub args: Args<'a>,
    /// If the command may have several keys: the arguments of each, with the key. The reply then is `OK`.
    pub width: Option<usize>,
}

impl<'a> Planned<'a> {
    /// Each key, with its call.
    pub fn calls(self) -> impl Iterator<Item = (&'a [u8], ModuleCall<'a>)> {
        let width = self.width.unwrap_or(self.args.len());
        (0..self.args.len()).step_by(width).map(move |at| {
            let args = self.args.skip(at + 1).take(width - 1);
            (self.args.at(at), self.of.call(self.operation, args))
        })
    }
}

/// A write that reads other keys. The leader computes the result, and logs it like the plan of a [`Planned`] write.
/// The reply is `OK`.
#[derive(Debug, Clone, Copy)]
pub struct Merge<'a> {
    /// The key that changes. It may be a source too.
    pub destination: &'a [u8],
    /// The keys that are read.
    pub sources: Args<'a>,
    /// The operation, with the arguments after the sources.
    pub call: ModuleCall<'a>,
}

impl<'a> Merge<'a> {
    /// The merge of a request `NAME destination count source … option …`.
    pub fn new(of: &ModuleType, operation: u8, request: Args<'a>, count: usize) -> Self {
        Merge {
            destination: request.at(1),
            sources: request.skip(3).take(count),
            call: of.call(operation, request.skip(3 + count)),
        }
    }
}

impl<'a> Field<'a> for ModuleCall<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.number, self.operation]);
        self.args.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (number, operation) = (reader.byte()?, reader.byte()?);
        let call = ModuleCall {
            number,
            operation,
            args: Strings::decode(reader)?,
        };
        let (field, code) = match ModuleType::of(number) {
            None => ("a module type", number),
            Some(_) => ("an operation of a module type", operation),
        };
        call.name()
            .map(|_| call)
            .ok_or(Malformed::Code { field, code })
    }

    fn describe(&self, line: &mut Line) {
        self.args.describe(line);
    }
}
