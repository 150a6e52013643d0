//! Lua scripts, which EVAL runs, and [functions], which FCALL runs: Lua 5.1 with Redis's libraries.
//!
//! ```text
//!   script ── redis.call ──▶ Commands (the caller) ── reply ──▶ value ──▶ … ──▶ result ──▶ reply to the client
//! ```
//!
//! A script has no access to files, processes or other scripts, and cannot change its environment (`prelude.lua`). It
//! has a [budget] of instructions and time, and may use [`MEMORY_BYTES_MAX`] bytes. Its random numbers are the same
//! after each start, as in Redis.
//!
//! Rust can hold only about 8,000 strings, tables and functions of a machine at once. Elements of tables are therefore
//! converted one at a time, and compiled scripts are kept in Lua's registry.

mod bits;
mod budget;
pub mod functions;
mod json;
mod json_decode;
mod json_settings;
pub mod library;
mod msgpack;
mod number;
mod pack;
mod pattern;
mod value;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;

use mlua::{
    Function, HookTriggers, Lua, LuaOptions, MultiValue, RegistryKey, StdLib, Table, Value,
    Variadic, VmState,
};

use scoped_tls_hkt::scoped_thread_local;

use crate::config::REDIS_VERSION;
use crate::wire::number::format_f64;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use budget::{Budget, INSTRUCTIONS_CHECKED};
use functions::Functions;

/// What a command counts, in instructions.
const COMMAND_INSTRUCTIONS: usize = 100;
/// Buffers of a command and its reply that are longer are not kept for the next one.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Memory of all scripts and their values.
const MEMORY_BYTES_MAX: usize = 256 << 20;
/// Scripts that were sent with EVAL and are kept for EVALSHA.
const EVALUATED_MAX: usize = 500;

/// The state of `drand48` at the start, as in Redis.
const RANDOM_SEED: u64 = 0x1234_abcd_330e;

/// What a script can do with the data.
pub trait Commands {
    /// Executes a command and replies. Returns false if the script must stop.
    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool;

    /// Called every few microseconds of a run. Returns whether the script must stop.
    fn is_overdue(&mut self) -> bool;

    /// Whether the user may run a command; `None`: there is no such command.
    fn is_allowed(&self, args: Args<'_>) -> Option<bool>;
}

scoped_thread_local! {
    /// What the present script can do with the data: `redis.call` is created once and uses this.
    static mut COMMANDS: for<'a> &'a mut (dyn Commands + 'a)
}

/// Why a script was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// It ran too long.
    TooLong,
    /// The caller has stopped it.
    ByCaller,
}

/// The state of the present run.
#[derive(Default)]
struct Run {
    budget: Rc<Budget>,
    /// Empty buffers for a command and its reply.
    buffers: Cell<(OwnedArgs, Vec<u8>)>,
    /// The generator of `drand48`.
    random: Cell<u64>,
    /// Whether the script receives replies in RESP3.
    is_resp3: Cell<bool>,
}

impl Run {
    fn seed(&self, seed: i64) {
        self.random.set((seed as u64 & 0xffff_ffff) << 16 | 0x330e);
    }

    /// A number from 0 to 1, as Redis draws it: the upper 31 bits of `drand48`.
    fn draw(&self) -> f64 {
        let next = self.random.get().wrapping_mul(0x5_deec_e66d) + 0xb;
        self.random.set(next & 0xffff_ffff_ffff);
        let max = i64::from(i32::MAX);
        let drawn = (self.random.get() >> 17) as i64 % max;
        drawn as f64 / max as f64
    }
}

/// What a virtual machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Scripts,
    Functions,
}

struct Machine {
    lua: Lua,
    present: Rc<Run>,
    /// Compiles a script, or loads a library.
    compile: Function,
    run: Function,
}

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
}

/// All scripts of a node.
#[derive(Default)]
pub struct Scripts {
    machine: Option<Machine>,
    /// By the SHA-1 hash of their text, in hexadecimal digits.
    scripts: BTreeMap<String, Script>,
    /// Those that were only evaluated, the latest last.
    evaluated: VecDeque<String>,
    /// Their hashes by their text. Other nodes send the text with every call, and comparing is faster than hashing.
    hashes: BTreeMap<Rc<[u8]>, String>,
    /// Functions of libraries.
    pub functions: Functions,
}

/// The name of a script.
pub fn hash(text: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    let halves = digest
        .as_ref()
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 0xf]);
    let mut text = String::with_capacity(40);
    text.extend(halves.filter_map(|half| char::from_digit(half.into(), 16)));
    text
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
    let mut words = line.split_whitespace();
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
    /// Adds a script. `is_evaluated`: it may be forgotten when there are many. Returns its hash.
    ///
    /// # Errors
    /// Why it cannot be compiled.
    pub fn add(&mut self, text: &[u8], is_evaluated: bool) -> Result<String, String> {
        if let Some(hash) = self.hashes.get(text) {
            if !is_evaluated {
                self.evaluated.retain(|other| other != hash);
            }
            return Ok(hash.clone());
        }
        shebang(text)?;
        let compiled = self.machine()?.compile(text)?;
        let (hash, text) = (hash(text), Rc::<[u8]>::from(text));
        self.hashes.insert(Rc::clone(&text), hash.clone());
        self.scripts.insert(hash.clone(), Script { text, compiled });
        if is_evaluated {
            self.evaluated.push_back(hash.clone());
            if self.evaluated.len() > EVALUATED_MAX {
                let oldest = self.evaluated.pop_front();
                let oldest = oldest.and_then(|oldest| self.scripts.remove(&oldest));
                oldest.and_then(|oldest| self.hashes.remove(&oldest.text));
            }
        }
        Ok(hash)
    }

    /// The text of the script with this hash.
    pub fn text(&self, hash: &str) -> Option<&[u8]> {
        self.scripts.get(hash).map(|script| &script.text[..])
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
        COMMANDS.set(commands, || {
            let result = machine.run(callback, [keys, arguments]);
            if let Some(stop) = budget.stop.get() {
                return Err(stop);
            }
            match result {
                Ok((true, value)) => {
                    let write =
                        || budget.limited(|| value::reply(&value, is_resp3.get(), budget, reply));
                    without_limit(&machine.lua, write).map_err(|_| Stop::TooLong)?;
                }
                Ok((false, error)) => reply.error_bytes(&describe(&error, name)),
                Err(error) => reply.error(&format!("ERR {error} script: {name}")),
            }
            Ok(())
        })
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

/// The text of an uncaught error of the script or function with this name.
fn describe(error: &Value, name: &str) -> Vec<u8> {
    let Value::Table(error) = error else {
        let text = error.to_string().unwrap_or_default();
        return format!("ERR {text} script: {name}").into_bytes();
    };
    let text = match error.raw_get("err") {
        // As in Redis, a NUL byte ends it.
        Ok(Value::String(text)) => text
            .as_bytes()
            .split(|&byte| byte == 0)
            .next()
            .unwrap_or_default()
            .to_vec(),
        _ => b"ERR unknown error".to_vec(),
    };
    let place = match error.raw_get("place") {
        Ok(Value::String(place)) => format!(", on @{}.", place.to_string_lossy()),
        _ => String::new(),
    };
    [&text, format!(" script: {name}{place}").as_bytes()].concat()
}

impl Machine {
    fn new(purpose: Purpose) -> mlua::Result<Machine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let present = Rc::new(Run::default());
        present.random.set(RANDOM_SEED);
        let budget = Rc::clone(&present.budget);
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_CHECKED);
        lua.set_global_hook(triggers, move |_, _| {
            budget.count(INSTRUCTIONS_CHECKED as usize)?;
            Ok(VmState::Continue)
        })?;
        let native = native(&lua, &present)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("@prelude");
        let (compile, run, load, run_function) = prelude.call(native)?;
        let (compile, run) = match purpose {
            Purpose::Scripts => (compile, run),
            Purpose::Functions => (load, run_function),
        };
        Ok(Machine {
            lua,
            present,
            compile,
            run,
        })
    }

    /// Prepares a compilation or a run.
    fn begin(&self) {
        self.present.budget.reset();
        self.present.is_resp3.set(false);
        // Lua 5.1 collects no garbage when an allocation fails: that of one script would fail all later ones.
        if self.lua.used_memory() > MEMORY_BYTES_MAX / 2
            && let Err(error) = without_limit(&self.lua, || self.lua.gc_collect())
        {
            log::warn!("cannot free the memory of scripts: {error}");
        }
    }

    fn compile(&self, text: &[u8]) -> Result<RegistryKey, String> {
        let failed = |reason: &str| format!("ERR Error compiling script (new function): {reason}");
        self.begin();
        self.lua.expire_registry_values();
        let text = match text.strip_prefix(b"#!") {
            Some(rest) => self.lua.create_string([b"--", rest].concat()),
            None => self.lua.create_string(text),
        };
        let compiled =
            text.and_then(|text| self.compile.call::<(Option<RegistryKey>, Value)>(text));
        match compiled {
            Ok((Some(function), _)) => Ok(function),
            Ok((None, reason)) => Err(failed(&reason.to_string().unwrap_or_default())),
            Err(error) => Err(failed(&error.to_string())),
        }
    }

    /// Returns whether the script or function has ended without an error, and its result or the error.
    fn run(
        &self,
        callback: &RegistryKey,
        [keys, arguments]: [Args<'_>; 2],
    ) -> mlua::Result<(bool, Value)> {
        self.begin();
        self.present.budget.remove_limit();
        let strings = |args: Args<'_>| self.lua.create_sequence_from(args.iter().map(value::text));
        without_limit(&self.lua, || {
            let (keys, arguments) = (strings(keys)?, strings(arguments)?);
            self.lua.set_memory_limit(MEMORY_BYTES_MAX)?;
            self.run.call((callback, keys, arguments))
        })
    }
}

/// Creates values while the memory of scripts is not limited. With a limit, each creation is guarded against a failure,
/// which takes longer than the creation itself.
fn without_limit<R>(lua: &Lua, create: impl FnOnce() -> mlua::Result<R>) -> mlua::Result<R> {
    lua.set_memory_limit(0)?;
    let created = create();
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    created
}

/// Appends the command that a script has passed as arguments.
fn read_request(values: MultiValue, budget: &Budget, request: &mut OwnedArgs) -> mlua::Result<()> {
    for value in values {
        match value {
            Value::String(text) => {
                let text = text.as_bytes();
                budget.count_text(text.len())?;
                request.push(&text);
            }
            Value::Integer(number) => request.push(itoa::Buffer::new().format(number).as_bytes()),
            Value::Number(number) => request.push(format_f64(number).as_bytes()),
            _ => {
                let text = "ERR Lua redis lib command arguments must be strings or integers";
                return Err(ErrorReply::raise(text.as_bytes()));
            }
        }
    }
    if request.args().is_empty() {
        let text = "ERR Please specify at least one argument for this redis lib call";
        return Err(ErrorReply::raise(text.as_bytes()));
    }
    Ok(())
}

/// Executes a command of a script. An error reply is raised.
fn execute(lua: &Lua, run: &Run, values: MultiValue) -> mlua::Result<Value> {
    run.budget.count(COMMAND_INSTRUCTIONS)?;
    let (mut request, mut out) = run.buffers.take();
    (run.budget).limited(|| read_request(values, &run.budget, &mut request))?;
    let format = match run.is_resp3.get() {
        true => ReplyFormat::Resp3,
        false => ReplyFormat::Resp2,
    };
    let mut reply = Reply::new(&mut out, format).with_bytes_max(MEMORY_BYTES_MAX);
    if !COMMANDS.with(|commands| commands.execute(request.args(), &mut reply)) {
        run.budget.stop.set(Some(Stop::ByCaller));
        return Err(mlua::Error::runtime("stopped"));
    }
    reply.fail_if_over_limit(0);
    if let Some(text) = out.strip_prefix(b"-") {
        return Err(ErrorReply::raise(text.trim_ascii_end()));
    }
    run.budget.count_text(out.len())?;
    let value = value::read(lua, &out, run.is_resp3.get());
    if request.bytes() + out.len() <= KEPT_BYTES_MAX {
        request.clear();
        out.clear();
        run.buffers.set((request, out));
    }
    value
}

/// The error reply that `redis.call` raises.
#[derive(Debug)]
struct ErrorReply(String);

impl ErrorReply {
    fn raise(text: &[u8]) -> mlua::Error {
        mlua::Error::external(ErrorReply(String::from_utf8_lossy(text).into_owned()))
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for ErrorReply {}

/// The text of an error that a function in Rust has raised, and whether it is an error reply; `None` for others.
fn text(error: &Value) -> Option<(String, bool)> {
    let Value::Error(error) = error else {
        return None;
    };
    if let Some(reply) = error.downcast_ref::<ErrorReply>() {
        return Some((reply.0.clone(), true));
    }
    let mut cause = &**error;
    while let mlua::Error::CallbackError { cause: inner, .. } = cause {
        cause = inner;
    }
    let text = match cause {
        mlua::Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    };
    Some((text, false))
}

/// An error at the present line of the script.
fn failed<T>(lua: &Lua, reason: &str) -> mlua::Result<T> {
    let place = place(lua).unwrap_or_else(|| "user_script".to_owned());
    Err(mlua::Error::runtime(format!("{place}: {reason}")))
}

/// The functions that `prelude.lua` needs.
fn native(lua: &Lua, run: &Rc<Run>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    let state = Rc::clone(run);
    let is_stopped = lua.create_function(move |_, ()| Ok(state.budget.stop.get().is_some()))?;
    native.set("is_stopped", is_stopped)?;
    let text = |_: &Lua, error: Value| Ok(text(&error).unzip());
    native.set("text", lua.create_function(text)?)?;
    native.set("place", lua.create_function(|lua, ()| Ok(place(lua)))?)?;
    let flag = |_: &Lua, name: String| Ok(library::flag(&name.to_ascii_lowercase()));
    native.set("flag", lua.create_function(flag)?)?;
    native.set("BAD_NAME", library::BAD_NAME)?;
    let state = Rc::clone(run);
    let random = move |lua: &Lua, limits: Variadic<i64>| {
        let drawn = state.draw();
        let (low, high) = match limits[..] {
            [] => return Ok(Value::Number(drawn)),
            [high] => (1, high),
            [low, high, ..] => (low, high),
        };
        match low <= high {
            true => Ok(Value::Number(
                (drawn * (high as f64 - low as f64 + 1.0)).floor() + low as f64,
            )),
            false => failed(lua, "bad argument to 'random' (interval is empty)"),
        }
    };
    native.set("random", lua.create_function(random)?)?;
    let state = Rc::clone(run);
    let seed = lua.create_function(move |_, seed: i64| {
        state.seed(seed);
        Ok(())
    })?;
    native.set("seed", seed)?;
    native.set("dry_run", run.budget.function(lua, pattern::dry_run)?)?;
    native.set("bit", bits::library(lua)?)?;
    native.set("cjson", json::library(lua, &run.budget)?)?;
    native.set("cmsgpack", msgpack::library(lua, &run.budget)?)?;
    native.set("struct", pack::library(lua, &run.budget)?)?;
    native.set("redis", redis(lua, run)?)?;
    Ok(native)
}

/// Where in a script or library an error has occurred: the line of the first function that is not in Rust or C.
fn place(lua: &Lua) -> Option<String> {
    let place_at = |level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().source?;
            let name = source.strip_prefix('@')?;
            let is_of_client = name.starts_with("user_");
            let line = debug.current_line().filter(|_| is_of_client)?;
            Some(format!("{name}:{line}"))
        })
    };
    (1..).map_while(place_at).flatten().next()
}

/// The part of the library `redis` that is not written in Lua.
fn redis(lua: &Lua, run: &Rc<Run>) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let numbers = REDIS_VERSION.split('.').flat_map(str::parse::<u32>);
    let version = numbers.fold(0, |version, part| version << 8 | part);
    redis.set("REDIS_VERSION", REDIS_VERSION)?;
    redis.set("REDIS_VERSION_NUM", version)?;
    redis.set("SERVER_NAME", "marline")?;
    let sha1hex = |_: &Lua, texts: Variadic<mlua::LuaString>| match &texts[..] {
        [text] => Ok(hash(&text.as_bytes())),
        _ => Err(mlua::Error::runtime("wrong number of arguments")),
    };
    redis.set("sha1hex", lua.create_function(sha1hex)?)?;
    let state = Rc::clone(run);
    let call =
        move |lua: &Lua, values: MultiValue| without_limit(lua, || execute(lua, &state, values));
    redis.set("call", lua.create_function(call)?)?;
    let check = |_: &Lua, budget: &Budget, values: MultiValue| {
        let mut request = OwnedArgs::default();
        read_request(values, budget, &mut request)?;
        let is_allowed = COMMANDS.with(|commands| commands.is_allowed(request.args()));
        is_allowed.ok_or_else(|| {
            ErrorReply::raise(b"ERR Invalid command passed to redis.acl_check_cmd()")
        })
    };
    redis.set("acl_check_cmd", run.budget.function(lua, check)?)?;
    let log = |_: &Lua, budget: &Budget, (level, texts): (i64, Variadic<mlua::LuaString>)| {
        if texts.is_empty() {
            return Err(mlua::Error::runtime(
                "redis.log() requires two arguments or more.",
            ));
        }
        let bytes: usize = texts.iter().map(|text| text.as_bytes().len()).sum();
        budget.count(COMMAND_INSTRUCTIONS + bytes)?;
        let texts: Vec<String> = texts.iter().map(mlua::LuaString::to_string_lossy).collect();
        let level = match level {
            0 | 1 => log::Level::Debug,
            2 => log::Level::Info,
            3 => log::Level::Warn,
            _ => return Err(mlua::Error::runtime("Invalid log level.")),
        };
        log::log!(level, "script: {}", texts.join(" ").escape_debug());
        Ok(())
    };
    redis.set("log", run.budget.function(lua, log)?)?;
    let state = Rc::clone(run);
    let set_resp = move |_: &Lua, version: i64| match version {
        2 | 3 => {
            state.is_resp3.set(version == 3);
            Ok(())
        }
        _ => Err(mlua::Error::runtime("RESP version must be 2 or 3.")),
    };
    redis.set("setresp", lua.create_function(set_resp)?)?;
    Ok(redis)
}

#[cfg(test)]
mod tests;
