//! The work that a script may do.
//!
//! The virtual machine counts its instructions, and regularly asks the caller whether the script must stop. Functions
//! in Rust count their own work in the same unit. A run is limited by time only, but each of these functions by
//! instructions, which limits the memory that they allocate outside of the machine: a table that contains itself twice
//! is small, but its encoding has no end. Loading a library is limited by instructions too, so that all nodes agree on
//! its result.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, Value};

use crate::machine::account;

use super::commands::{COMMANDS, Stop};

/// Instructions of the virtual machine that one function in Rust or the loading of a library may take: less than a
/// second.
const INSTRUCTIONS_MAX: u64 = 50_000_000;
/// Instructions between two checks.
pub(super) const INSTRUCTIONS_CHECKED: u32 = 500;
/// What a converted value counts, in instructions.
pub(super) const VALUE_INSTRUCTIONS: usize = 10;
/// Bytes of a copied string that count as one instruction.
pub(super) const INSTRUCTION_BYTES: usize = 16;

/// Memory of all scripts and their values.
pub const MEMORY_BYTES_MAX: usize = 256 << 20;
/// Memory that a run may take however little the process has left, in bytes.
pub(super) const RUN_BYTES_MIN: usize = 1 << 20;
/// Longest text that is decoded [`without_limit`]: its values take a few megabytes at most.
const UNGUARDED_BYTES_MAX: usize = 64 << 10;

/// Creates values while the memory of scripts is not limited. With a limit, each creation is guarded against a failure,
/// which takes longer than the creation itself.
pub(super) fn without_limit<R>(
    lua: &Lua,
    create: impl FnOnce() -> mlua::Result<R>,
) -> mlua::Result<R> {
    let limit = lua.set_memory_limit(0)?;
    let created = create();
    lua.set_memory_limit(limit)?;
    created
}

/// Creates the values that are encoded in a text of `len` bytes.
pub(super) fn decoding<R>(
    lua: &Lua,
    len: usize,
    create: impl FnOnce() -> mlua::Result<R>,
) -> mlua::Result<R> {
    let limit = lua.set_memory_limit(0)?;
    if len > UNGUARDED_BYTES_MAX || lua.used_memory() >= limit {
        lua.set_memory_limit(limit)?;
    }
    let created = create();
    lua.set_memory_limit(limit)?;
    created
}

/// See the module.
#[derive(Default)]
pub(super) struct Budget {
    pub(super) stop: Cell<Option<Stop>>,
    pub(super) instructions: Cell<u64>,
    /// The count at which the script is stopped.
    limit: Cell<u64>,
}

impl Budget {
    /// Creates a function of Lua that counts its work.
    pub(super) fn function<A: FromLuaMulti, R: IntoLuaMulti>(
        self: &Rc<Self>,
        lua: &Lua,
        function: impl Fn(&Lua, &Budget, A) -> mlua::Result<R> + 'static,
    ) -> mlua::Result<Function> {
        let budget = Rc::clone(self);
        lua.create_function(move |lua, arguments| {
            budget.limited(|| function(lua, &budget, arguments))
        })
    }

    /// Begins a count that is limited to [`INSTRUCTIONS_MAX`].
    pub(super) fn reset(&self) {
        self.stop.set(None);
        self.instructions.set(0);
        self.limit.set(INSTRUCTIONS_MAX);
    }

    /// Lets only the caller end the run.
    pub(super) fn remove_limit(&self) {
        self.limit.set(u64::MAX);
    }

    /// Runs `work`, which may count up to [`INSTRUCTIONS_MAX`].
    pub(super) fn limited<R>(&self, work: impl FnOnce() -> R) -> R {
        let outer = self.limit.get();
        self.limit
            .set(outer.min(self.instructions.get() + INSTRUCTIONS_MAX));
        let result = work();
        self.limit.set(outer);
        result
    }

    /// Counts instructions. Returns an error if there were too many, or if they took too long.
    #[inline]
    pub(super) fn count(&self, instructions: usize) -> mlua::Result<()> {
        let instructions = instructions as u64;
        let count = self.instructions.get() + instructions;
        self.instructions.set(count);
        let is_due = count % u64::from(INSTRUCTIONS_CHECKED) < instructions;
        match is_due || count > self.limit.get() || self.stop.get().is_some() {
            true => self.check(is_due),
            false => Ok(()),
        }
    }

    /// Returns an error if the script must stop. The caller is asked if that `is_due`.
    #[cold]
    fn check(&self, is_due: bool) -> mlua::Result<()> {
        let is_overdue = || COMMANDS.is_set() && COMMANDS.with(|commands| commands.is_overdue());
        if self.instructions.get() > self.limit.get() || is_due && is_overdue() {
            self.stop.set(self.stop.get().or(Some(Stop::TooLong)));
        }
        match self.stop.get() {
            Some(_) => Err(mlua::Error::runtime("stopped")),
            None => Ok(()),
        }
    }

    /// Stops the script unless the process can spare so many bytes outside of the machine.
    #[inline]
    pub(super) fn require(&self, bytes: usize) -> mlua::Result<()> {
        if bytes <= RUN_BYTES_MIN || account::can_spare(bytes) {
            return Ok(());
        }
        self.stop.set(self.stop.get().or(Some(Stop::NoMemoryLeft)));
        Err(mlua::Error::runtime("stopped"))
    }

    /// Counts a value that is about to be encoded into `out`, and requires the memory if that has to grow.
    pub(super) fn count_encoded(&self, value: &Value, out: &Vec<u8>) -> mlua::Result<()> {
        /// The most bytes of a number or a header.
        const HEAD_BYTES: usize = 32;
        let bytes = value.as_string().map_or(0, |text| text.as_bytes().len());
        let len = out.len() + HEAD_BYTES + bytes;
        if len > out.capacity() {
            // The buffer doubles, and is then copied into the machine.
            self.require(3 * len)?;
        }
        self.count_text(bytes)
    }

    /// Counts the conversion of a value, without the contents of a table.
    #[inline]
    pub(super) fn count_value(&self, value: &Value) -> mlua::Result<()> {
        self.count_text(value.as_string().map_or(0, |text| text.as_bytes().len()))
    }

    /// Counts the conversion of a string of this length.
    #[inline]
    pub(super) fn count_text(&self, bytes: usize) -> mlua::Result<()> {
        self.count(VALUE_INSTRUCTIONS + bytes / INSTRUCTION_BYTES)
    }
}
