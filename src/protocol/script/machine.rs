//! A Lua machine with Redis's libraries, and one run in it.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use mlua::{
    FromLuaMulti, Function, HookTriggers, Lua, LuaOptions, MultiValue, RegistryKey, StdLib, Table,
    Value, Variadic, VmState,
};

use crate::config::REDIS_VERSION;
use crate::machine::account;
use crate::wire::decode;
use crate::wire::reply::{NO_MEMORY_LEFT, Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::budget::{Budget, INSTRUCTIONS_CHECKED, MEMORY_BYTES_MAX, RUN_BYTES_MIN, without_limit};
use super::commands::{COMMANDS, Stop};
use super::error::{ErrorReply, failed, place, text};
use super::{bits, json, library, msgpack, number, pack, pattern, value};

/// What a command counts, in instructions.
const COMMAND_INSTRUCTIONS: usize = 100;

/// Buffers of a command and its reply that are longer are not kept for the next one.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// A machine of this size accepts further scripts or libraries however little memory the process has left.
const CODE_BYTES_MIN: usize = 4 << 20;

/// Every integer up to this one is a number of Lua.
const EXACT_MAX: u64 = 1 << 53;

/// The state of `drand48` at the start, as in Redis.
const RANDOM_SEED: u64 = 0x1234_abcd_330e;

/// The state of the present run.
#[derive(Default)]
pub(super) struct Run {
    pub(super) budget: Rc<Budget>,
    /// Empty buffers for a command and its reply.
    buffers: Cell<(OwnedArgs, Vec<u8>)>,
    /// The generator of `drand48`.
    pub(super) random: Cell<u64>,
    /// Whether the script receives replies in RESP3.
    pub(super) is_resp3: Cell<bool>,
    /// The memory that the machine may take, in bytes.
    pub(super) bytes_max: Cell<usize>,
}

impl Run {
    pub(super) fn seed(&self, seed: i64) {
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
pub(super) enum Purpose {
    Scripts,
    Functions,
}

pub(super) struct Machine {
    pub(super) lua: Lua,
    pub(super) present: Rc<Run>,
    /// Compiles a script, or loads a library.
    pub(super) compile: Function,
    pub(super) run: Function,
    /// Its memory after the last full collection of garbage, in bytes.
    collected_bytes: Cell<usize>,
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

/// The text of an uncaught error of the script or function with this name.
pub(super) fn describe(error: &Value, name: &str) -> Vec<u8> {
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
    pub(super) fn new(purpose: Purpose) -> mlua::Result<Machine> {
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
            collected_bytes: Cell::new(0),
        })
    }

    /// Prepares a compilation or a run.
    pub(super) fn begin(&self) {
        self.present.budget.reset();
        self.present.is_resp3.set(false);
        // Lua 5.1 collects no garbage when an allocation fails: that of one script would fail all later ones.
        if self.lua.used_memory() > MEMORY_BYTES_MAX / 2 {
            self.collect();
        }
    }

    /// Ends a run. Its garbage must not keep much of the memory that the process had to spare.
    pub(super) fn end(&self, spare_bytes: usize) {
        let grown = (self.lua.used_memory()).saturating_sub(self.collected_bytes.get());
        if grown > RUN_BYTES_MIN.max(spare_bytes / 16) {
            self.collect();
        }
    }

    fn collect(&self) {
        if let Err(error) = without_limit(&self.lua, || self.lua.gc_collect()) {
            log::warn!("cannot free the memory of scripts: {error}");
        }
        self.collected_bytes.set(self.lua.used_memory());
    }

    /// Fails if the process cannot keep further code with so many bytes.
    pub(super) fn admit_code(&self, bytes: usize) -> Result<(), String> {
        // The text itself, its string, and its constants or instructions.
        let needed = 4 * bytes;
        let fits = || {
            self.lua.used_memory() + needed <= CODE_BYTES_MIN
                || account::can_spare(needed + RUN_BYTES_MIN)
        };
        if !fits() {
            self.lua.expire_registry_values();
            self.end(0);
        }
        match fits() {
            true => Ok(()),
            false => Err(NO_MEMORY_LEFT.to_owned()),
        }
    }

    /// Compiles a script or loads a library, with half of the spare bytes.
    pub(super) fn call_compiler<R: FromLuaMulti>(
        &self,
        text: &[u8],
        spare_bytes: usize,
    ) -> mlua::Result<R> {
        self.begin();
        self.lua.expire_registry_values();
        let bytes_max = self.lua.used_memory() + CODE_BYTES_MIN.max(spare_bytes / 2);
        let usual = self.lua.set_memory_limit(bytes_max.min(MEMORY_BYTES_MAX))?;
        let text = self.lua.create_string(text);
        let result = text.and_then(|text| self.compile.call(text));
        self.lua.set_memory_limit(usual)?;
        self.end(spare_bytes);
        result
    }

    pub(super) fn compile(&self, text: &[u8]) -> Result<RegistryKey, String> {
        let failed = |reason: &str| format!("ERR Error compiling script (new function): {reason}");
        let text = match text.strip_prefix(b"#!") {
            Some(rest) => Cow::Owned([b"--", rest].concat()),
            None => Cow::Borrowed(text),
        };
        match self.call_compiler::<(Option<RegistryKey>, Value)>(&text, account::spare_bytes()) {
            Ok((Some(function), _)) => Ok(function),
            Ok((None, reason)) => Err(failed(&reason.to_string().unwrap_or_default())),
            Err(error) => Err(failed(&error.to_string())),
        }
    }

    /// Returns whether the script or function has ended without an error, and its result or the error.
    pub(super) fn run(
        &self,
        callback: &RegistryKey,
        [keys, arguments]: [Args<'_>; 2],
        spare_bytes: usize,
    ) -> mlua::Result<(bool, Value)> {
        self.begin();
        self.present.budget.remove_limit();
        let strings = |args: Args<'_>| self.lua.create_sequence_from(args.iter().map(value::text));
        without_limit(&self.lua, || {
            let (keys, arguments) = (strings(keys)?, strings(arguments)?);
            // The allocator rounds up, and replies are built outside of the machine.
            let bytes_max = self.lua.used_memory() + RUN_BYTES_MIN.max(spare_bytes / 2);
            self.present.bytes_max.set(bytes_max.min(MEMORY_BYTES_MAX));
            self.lua.set_memory_limit(self.present.bytes_max.get())?;
            self.run.call((callback, keys, arguments))
        })
    }
}

/// Appends the command that a script has passed as arguments.
fn read_request(values: MultiValue, budget: &Budget, request: &mut OwnedArgs) -> mlua::Result<()> {
    /// The buffer doubles, and a write is copied for the store and the log.
    const COPIES: usize = 3;
    let mut text_bytes = 0;
    for value in values {
        match value {
            Value::String(text) => {
                let text = text.as_bytes();
                budget.count_text(text.len())?;
                text_bytes += text.len();
                budget.require(COPIES * text_bytes)?;
                request.push(&text);
            }
            Value::Integer(integer) if integer.unsigned_abs() <= EXACT_MAX => {
                request.push(itoa::Buffer::new().format(integer).as_bytes());
            }
            Value::Integer(integer) => request.push(number::argument(integer as f64).as_bytes()),
            Value::Number(value) => request.push(number::argument(value).as_bytes()),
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
pub(super) fn execute(lua: &Lua, run: &Run, values: MultiValue) -> mlua::Result<Value> {
    run.budget.count(COMMAND_INSTRUCTIONS)?;
    let (mut request, mut out) = run.buffers.take();
    (run.budget).limited(|| read_request(values, &run.budget, &mut request))?;
    let format = match run.is_resp3.get() {
        true => ReplyFormat::Resp3,
        false => ReplyFormat::Resp2,
    };
    // The buffer doubles when it grows.
    let reply_bytes_max = RUN_BYTES_MIN.max(account::spare_bytes() / 3);
    let mut reply =
        Reply::new(&mut out, format).with_bytes_max(reply_bytes_max.min(run.bytes_max.get()));
    if !COMMANDS.with(|commands| commands.execute(request.args(), &mut reply)) {
        run.budget.stop.set(Some(Stop::ByCaller));
        return Err(mlua::Error::runtime("stopped"));
    }
    reply.fail_if_over_limit(0);
    if let Some(text) = out.strip_prefix(b"-") {
        return Err(ErrorReply::raise(
            text.strip_suffix(b"\r\n").unwrap_or(text),
        ));
    }
    run.budget.count_text(out.len())?;
    if out.len() > decode::SHORT_BYTES_MAX {
        let is_string = out.starts_with(b"$");
        let needed = if is_string {
            out.len()
        } else {
            decode::decoded_bytes(&out)
        };
        run.budget.require(needed)?;
    }
    let value = value::read(lua, &out, run.is_resp3.get());
    if request.bytes() + out.len() <= KEPT_BYTES_MAX {
        request.clear();
        out.clear();
        run.buffers.set((request, out));
    }
    value
}

/// The result of `math.random` for a number from 0 to 1; `None` if the interval is empty. As in Redis, limits are cut
/// to 32 bits, unless that empties the interval.
fn random(drawn: f64, limits: &[f64]) -> Option<f64> {
    let (low, high) = match *limits {
        [] => return Some(drawn),
        [high] => (1, number::signed(high)),
        [low, high, ..] => (number::signed(low), number::signed(high)),
    };
    let (first, count) = match (low as i32, high as i32) {
        (low, high) if low <= high => (low.into(), high.wrapping_sub(low).wrapping_add(1).into()),
        _ if low <= high => (low as f64, high as f64 - low as f64 + 1.0),
        _ => return None,
    };
    Some((drawn * count).floor() + first)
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
    let random = move |lua: &Lua, limits: Variadic<f64>| match random(state.draw(), &limits) {
        Some(drawn) => Ok(drawn),
        None => failed(lua, "bad argument to 'random' (interval is empty)"),
    };
    native.set("random", lua.create_function(random)?)?;
    let state = Rc::clone(run);
    let seed = lua.create_function(move |_, seed: f64| {
        state.seed(number::signed(seed));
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

/// The part of the library `redis` that is not written in Lua.
pub(super) fn redis(lua: &Lua, run: &Rc<Run>) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let numbers = REDIS_VERSION.split('.').flat_map(str::parse::<u32>);
    let version = numbers.fold(0, |version, part| version << 8 | part);
    redis.set("REDIS_VERSION", REDIS_VERSION)?;
    redis.set("REDIS_VERSION_NUM", version)?;
    redis.set("SERVER_NAME", "marline")?;
    let sha1hex = |lua: &Lua, values: Variadic<Value>| match &values[..] {
        // As in Redis, other values than strings and numbers count as empty.
        [value] => Ok(match lua.coerce_string(value.clone())? {
            Some(text) => hash(&text.as_bytes()),
            None => hash(b""),
        }),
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
    let log = |lua: &Lua, budget: &Budget, (level, values): (Value, Variadic<Value>)| {
        if values.is_empty() {
            return Err(mlua::Error::runtime(
                "redis.log() requires two arguments or more.",
            ));
        }
        let no_level = || mlua::Error::runtime("First argument must be a number (log level).");
        let level = lua.coerce_number(level)?.ok_or_else(no_level)? as i64;
        let texts = values
            .into_iter()
            .filter_map(|it| lua.coerce_string(it).transpose());
        let texts: Vec<mlua::LuaString> = texts.collect::<mlua::Result<_>>()?;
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
