//! The work that one run of a script may do.
//!
//! The virtual machine counts its instructions. Functions in Rust count their own work in the same unit, which also
//! limits the memory that they allocate outside of the machine: a table that contains itself twice is small, but its
//! encoding has no end.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, Value};

use super::{COMMANDS, Stop};

/// Instructions of the virtual machine that one run may take: less than a second.
const INSTRUCTIONS_MAX: u64 = 50_000_000;
/// Instructions between two checks.
pub(super) const INSTRUCTIONS_CHECKED: u32 = 500;
/// What a converted value counts, in instructions.
pub(super) const VALUE_INSTRUCTIONS: usize = 10;
/// Bytes of a copied string that count as one instruction.
pub(super) const INSTRUCTION_BYTES: usize = 16;

/// See the module.
#[derive(Default)]
pub(super) struct Budget {
    pub(super) stop: Cell<Option<Stop>>,
    instructions: Cell<u64>,
}

impl Budget {
    /// Creates a function of Lua that counts its work.
    pub(super) fn function<A: FromLuaMulti, R: IntoLuaMulti>(
        self: &Rc<Self>,
        lua: &Lua,
        function: impl Fn(&Lua, &Budget, A) -> mlua::Result<R> + 'static,
    ) -> mlua::Result<Function> {
        let budget = Rc::clone(self);
        lua.create_function(move |lua, arguments| function(lua, &budget, arguments))
    }

    pub(super) fn reset(&self) {
        self.stop.set(None);
        self.instructions.set(0);
    }

    /// Counts instructions. Returns an error if there were too many, or if they took too long.
    pub(super) fn count(&self, instructions: usize) -> mlua::Result<()> {
        let instructions = instructions as u64;
        let count = self.instructions.get() + instructions;
        self.instructions.set(count);
        let is_checked =
            count % u64::from(INSTRUCTIONS_CHECKED) < instructions && COMMANDS.is_set();
        if count > INSTRUCTIONS_MAX || is_checked && COMMANDS.with(|commands| commands.is_overdue())
        {
            self.stop.set(self.stop.get().or(Some(Stop::TooLong)));
        }
        match self.stop.get() {
            Some(_) => Err(mlua::Error::runtime("stopped")),
            None => Ok(()),
        }
    }

    /// Counts the conversion of a value, without the contents of a table.
    pub(super) fn count_value(&self, value: &Value) -> mlua::Result<()> {
        self.count_text(value.as_string().map_or(0, |text| text.as_bytes().len()))
    }

    /// Counts the conversion of a string of this length.
    pub(super) fn count_text(&self, bytes: usize) -> mlua::Result<()> {
        self.count(VALUE_INSTRUCTIONS + bytes / INSTRUCTION_BYTES)
    }
}
