//! Lua scripts, which EVAL runs, and [functions], which FCALL runs: Lua 5.1 with Redis's libraries.
//!
//! ```text
//!   script ── redis.call ──▶ Commands (the caller) ── reply ──▶ value ──▶ … ──▶ result ──▶ reply to the client
//! ```
//!
//! A script has no access to files, processes or other scripts, and cannot change its environment (`prelude.lua`). It
//! has a [budget] of instructions and time, and its [machine] a limit of memory. Its random numbers are the same
//! after each start, as in Redis.
//!
//! Rust can hold only about 8,000 strings, tables and functions of a machine at once. Elements of tables are therefore
//! converted one at a time, and compiled scripts are kept in Lua's registry.

mod bits;
pub mod budget;
pub mod commands;
mod error;
pub mod flow;
pub mod functions;
mod json;
mod json_decode;
mod json_settings;
pub mod library;
pub mod machine;
mod msgpack;
mod number;
mod pack;
mod pattern;
mod value;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{RegistryKey, Value};

use crate::testing::failpoint;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use budget::{MEMORY_BYTES_MAX, without_limit};
use commands::{COMMANDS, Commands, Stop};
use flow::rule::Rule;
use functions::Functions;
use machine::{Machine, Purpose, Run, describe, hash};

/// Scripts that were sent with EVAL and are kept for EVALSHA.
const EVALUATED_MAX: usize = 500;
/// The most bytes of their texts. The latest one is always kept.
const EVALUATED_BYTES_MAX: usize = 8 << 20;

/// What a client calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// The script with this hash.
    Script(String),
    /// The function with this name.
    Function(String),
}

struct Script {
    text: Rc<[u8]>,
    compiled: RegistryKey,
    /// Its key in [`Scripts::evaluated`]; `None` if it was loaded.
    last_use: Option<u64>,
    is_confined: OnceCell<bool>,
}

/// All scripts of a node.
#[derive(Default)]
pub struct Scripts {
    machine: Option<Machine>,
    /// By the SHA-1 hash of their text, in hexadecimal digits.
    scripts: BTreeMap<String, Script>,
    /// Those that were only evaluated, by the number of their last use.
    evaluated: BTreeMap<u64, String>,
    /// Bytes of their texts.
    evaluated_bytes: usize,
    /// The number of the last use.
    uses: u64,
    /// Whether no script is forgotten now.
    keeps_all: bool,
    /// Their hashes by their text. Other nodes send the text with every call, and comparing is faster than hashing.
    hashes: BTreeMap<Rc<[u8]>, String>,
    /// Functions of libraries.
    pub functions: Functions,
}

/// The flags in the first line of a script; `None` if it does not begin with `#!`.
///
/// # Errors
/// The line is invalid.
pub fn shebang(text: &[u8]) -> Result<Option<u8>, String> {
    let Some(text) = text.strip_prefix(b"#!") else {
        return Ok(None);
    };
    let end = memchr::memchr(b'\n', text).ok_or("ERR Invalid script shebang")?;
    let line = String::from_utf8_lossy(&text[..end]);
    let unquoted = line.replace(['"', '\''], "");
    let mut words = unquoted.split_whitespace();
    if words.next() != Some("lua") {
        return Err(format!("ERR Unexpected engine in script shebang: #!{line}"));
    }
    let mut bits = 0;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for flag in flags.split(',').filter(|_| !flags.is_empty()) {
            let unexpected = || format!("ERR Unexpected flag in script shebang: {flag}");
            bits |= library::flag(flag).ok_or_else(unexpected)?;
        }
    }
    Ok(Some(bits))
}

impl Scripts {
    /// A machine of its own for the text of a script, or for a `function` and the code of its library. `None`: that
    /// cannot be loaded.
    pub fn with_only(source: &[u8], function: Option<&[u8]>) -> Option<(Scripts, Program)> {
        let mut scripts = Scripts::default();
        let Some(name) = function else {
            let hash = scripts.add(source, false).ok()?;
            return Some((scripts, Program::Script(hash)));
        };
        let mut libraries = library::Libraries::new();
        scripts.functions.add(&mut libraries, source, false).ok()?;
        scripts.functions.replace(libraries);
        let name = String::from_utf8_lossy(name).into_owned();
        Some((scripts, Program::Function(name)))
    }

    /// Adds a script. `is_evaluated`: it may be forgotten when there are many. Returns its hash.
    ///
    /// # Errors
    /// Why it cannot be compiled.
    pub fn add(&mut self, text: &[u8], is_evaluated: bool) -> Result<String, String> {
        if let Some(hash) = self.hashes.get(text) {
            if !is_evaluated {
                let last_use = self.scripts.get_mut(hash).and_then(|it| it.last_use.take());
                if let Some(number) = last_use {
                    self.evaluated.remove(&number);
                    self.evaluated_bytes -= text.len();
                }
            }
            return Ok(hash.clone());
        }
        shebang(text)?;
        let machine = self.machine()?;
        machine.admit_code(text.len())?;
        let compiled = machine.compile(text)?;
        let (hash, text) = (hash(text), Rc::<[u8]>::from(text));
        self.hashes.insert(Rc::clone(&text), hash.clone());
        self.uses += 1;
        let last_use = is_evaluated.then_some(self.uses);
        self.evaluated.extend(last_use.map(|it| (it, hash.clone())));
        self.evaluated_bytes += usize::from(is_evaluated) * text.len();
        let script = Script {
            text,
            compiled,
            last_use,
            is_confined: OnceCell::new(),
        };
        self.scripts.insert(hash.clone(), script);
        self.forget_oldest();
        Ok(hash)
    }

    /// Forgets the least recently used scripts beyond the limit.
    fn forget_oldest(&mut self) {
        while !self.keeps_all
            && (self.evaluated.len() > EVALUATED_MAX
                || self.evaluated.len() > 1 && self.evaluated_bytes > EVALUATED_BYTES_MAX)
            && let Some((_, hash)) = self.evaluated.pop_first()
            && let Some(script) = self.scripts.remove(&hash)
        {
            self.evaluated_bytes -= script.text.len();
            self.hashes.remove(&script.text);
        }
    }

    /// Begins or ends the preparation of a transaction, in which a later script must not displace an earlier one.
    pub fn keep_all(&mut self, keeps_all: bool) {
        if keeps_all {
            self.forget_oldest();
        }
        self.keeps_all = keeps_all;
    }

    /// Notes a use of the script with this hash, and returns its text.
    pub fn touch(&mut self, hash: &str) -> Option<&[u8]> {
        let script = self.scripts.get_mut(hash)?;
        if let Some(last_use) = script.last_use.as_mut().filter(|it| **it != self.uses) {
            self.uses += 1;
            let hash = self
                .evaluated
                .remove(&std::mem::replace(last_use, self.uses));
            self.evaluated.extend(hash.map(|hash| (self.uses, hash)));
        }
        Some(&script.text)
    }

    /// The text of the script with this hash.
    pub fn text(&self, hash: &str) -> Option<&[u8]> {
        self.scripts.get(hash).map(|script| &script.text[..])
    }

    /// Whether a program is [proved](flow) to use only its declared keys. Its code is examined once.
    pub fn is_confined(&self, program: &Program, rule: Rule) -> bool {
        let hash = match program {
            Program::Script(hash) => hash,
            Program::Function(name) => return self.functions.is_confined(name.as_bytes(), rule),
        };
        let (Some(machine), Some(script)) = (&self.machine, self.scripts.get(hash)) else {
            return false;
        };
        *script.is_confined.get_or_init(|| {
            let compiled = machine.lua.registry_value(&script.compiled);
            script.text.len() <= flow::SOURCE_BYTES_MAX
                && compiled.is_ok_and(|it| flow::is_confined(&it, rule))
        })
    }

    /// The texts of the scripts that were loaded, and not only evaluated.
    pub fn loaded(&self) -> impl Iterator<Item = &[u8]> {
        let loaded = self.scripts.values().filter(|it| it.last_use.is_none());
        loaded.map(|script| &script.text[..])
    }

    /// Forgets all scripts. The functions remain.
    pub fn clear(&mut self) {
        let functions = std::mem::take(&mut self.functions);
        *self = Scripts {
            functions,
            ..Scripts::default()
        };
    }

    /// Number of scripts, and the memory that they and their machine take, in bytes.
    pub fn usage(&self) -> (usize, usize) {
        let machine = self.machine.as_ref();
        let bytes = machine.map_or(0, |machine| machine.lua.used_memory());
        (self.scripts.len(), bytes)
    }

    fn machine(&mut self) -> Result<&Machine, String> {
        if self.machine.is_none() {
            let machine = Machine::new(Purpose::Scripts);
            let machine = machine.map_err(|error| format!("ERR no scripts: {error}"))?;
            self.machine = Some(machine);
        }
        self.machine.as_ref().ok_or_else(String::new)
    }

    /// Lets `math.random` continue from a seed, so that each run of a unit draws the same numbers.
    pub fn seed(&self, seed: u64) {
        for machine in self.machine.iter().chain(self.functions.machine()) {
            machine.present.random.set(seed >> 16);
        }
    }

    /// Runs a script, which [`add`](Self::add) has returned, or a function, and replies with its result.
    ///
    /// # Errors
    /// It was stopped: the caller discards `reply`, which may be incomplete.
    pub fn run(
        &self,
        program: &Program,
        [keys, arguments]: [Args<'_>; 2],
        commands: &mut dyn Commands,
        reply: &mut Reply<'_>,
    ) -> Result<(), Stop> {
        let (machine, callback, name) = match program {
            Program::Script(hash) => {
                let script = self.scripts.get(hash);
                (self.machine.as_ref(), script.map(|it| &it.compiled), hash)
            }
            Program::Function(name) => {
                let function = self.functions.get(name.as_bytes());
                let name = function.map_or(name, |function| &function.name);
                let callback = function.map(|function| &function.callback);
                (self.functions.machine(), callback, name)
            }
        };
        let (Some(machine), Some(callback)) = (machine, callback) else {
            reply.error(program.absent_text());
            return Ok(());
        };
        let Run {
            budget, is_resp3, ..
        } = &*machine.present;
        let spare_bytes = commands.spare_bytes();
        let out_of_memory = || match machine.present.bytes_max.get() {
            MEMORY_BYTES_MAX => Stop::OutOfMemory,
            _ => Stop::NoMemoryLeft,
        };
        let result = COMMANDS.set(commands, || {
            let result = machine.run(callback, [keys, arguments], spare_bytes);
            // Lua turns the unwinding of a command into an error of the script.
            failpoint::resume_abort();
            if let Some(stop) = budget.stop.get() {
                return Err(stop);
            }
            match result {
                Ok((true, value)) => {
                    let write =
                        || budget.limited(|| value::reply(&value, is_resp3.get(), budget, reply));
                    without_limit(&machine.lua, write).map_err(|_| Stop::TooLong)?;
                }
                // Every other error has passed the handler, which makes a table of it.
                Ok((false, Value::String(text))) if text == "not enough memory" => {
                    return Err(out_of_memory());
                }
                Err(mlua::Error::MemoryError(_)) => return Err(out_of_memory()),
                Ok((false, error)) => reply.error_bytes(&describe(&error, name)),
                Err(error) => reply.error(&format!("ERR {error} script: {name}")),
            }
            Ok(())
        });
        machine.end(spare_bytes);
        result
    }
}

impl Program {
    /// The error if it is unknown.
    pub fn absent_text(&self) -> &'static str {
        match self {
            Program::Script(_) => "NOSCRIPT No matching script. Please use EVAL.",
            Program::Function(_) => "ERR Function not found",
        }
    }
}

#[cfg(test)]
mod tests;
