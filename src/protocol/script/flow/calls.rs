//! The globals of `prelude.lua`, and what a call does with its arguments.

use super::analysis::Analysis;
use super::rule::Declared;
use super::values::{List, Origin, Value};

/// No command has a longer name.
const COMMAND_BYTES_MAX: usize = 32;

impl Analysis<'_, '_> {
    /// The value of a global. Those that are not listed, such as `_G` and `loadstring`, may lead to `redis`.
    pub(super) fn global(&mut self, name: &[u8]) -> Option<Value> {
        self.value(match name {
            b"KEYS" if !self.is_library => Origin::Keys(0),
            b"redis" | b"server" => Origin::Redis,
            b"table" => Origin::TableLibrary,
            b"pairs" | b"ipairs" => Origin::Pairs,
            b"next" => Origin::Next,
            b"unpack" => Origin::Unpack,
            b"pcall" => Origin::Pcall,
            b"assert" => Origin::Assert,
            b"type" | b"tonumber" | b"tostring" | b"rawequal" => Origin::Inspect,
            b"ARGV" | b"bit" | b"cjson" | b"cmsgpack" | b"collectgarbage" | b"coroutine"
            | b"error" | b"gcinfo" | b"getmetatable" | b"math" | b"os" | b"rawget" | b"rawset"
            | b"select" | b"setmetatable" | b"string" | b"struct" | b"xpcall" | b"_VERSION" => {
                Origin::Unknown
            }
            _ => return None,
        })
    }

    /// Whether a literal names a command that can be confined to declared keys.
    pub(super) fn is_command(&self, text: &[u8]) -> bool {
        let only_keys = Declared {
            first: &[],
            rest: true,
        };
        text.len() <= COMMAND_BYTES_MAX && (self.rule)(text, only_keys)
    }

    /// The results of a call in the function at the position `caller`.
    pub(super) fn call(&mut self, caller: usize, callee: Value, arguments: &List) -> Option<List> {
        let mut results = List::default();
        for number in callee.numbers() {
            self.spend(1 + arguments.first.len() + results.first.len())?;
            results.add(&self.call_one(caller, number, arguments)?);
        }
        Some(results)
    }

    fn call_one(&mut self, caller: usize, number: usize, arguments: &List) -> Option<List> {
        let (first, unknown) = (arguments.at(0), List::repeating(Value::UNKNOWN));
        Some(match self.origins[number].0 {
            Origin::Closure(at) => {
                if self.functions[at].is_open {
                    self.open(caller)?;
                }
                self.enter(at, arguments)?
            }
            Origin::Call => {
                if !self.is_confined_command(arguments)? {
                    self.open(caller)?;
                }
                unknown
            }
            Origin::Register => {
                self.register(arguments.all())?;
                unknown
            }
            Origin::Insert => {
                self.store(first, arguments.skip(1).all())?;
                List::default()
            }
            Origin::Remove | Origin::Unpack => List::repeating(self.load(first, None)?),
            Origin::Next => List::of(&[Value::UNKNOWN, self.load(first, None)?]),
            Origin::Pairs => {
                // The iterator of a protected table returns the fields of that table, whichever one it is given.
                let others = first - self.tables;
                self.escape(others)?;
                let mut iterator = self.value(Origin::Next)?;
                if others != Value::NONE {
                    iterator.add(Value::UNKNOWN);
                }
                List::of(&[iterator, first, Value::UNKNOWN])
            }
            Origin::Pcall if !first.meets(Value::of(number)) => {
                let mut results = self.call(caller, first, &arguments.skip(1))?;
                results.add(&List::of(&[Value::UNKNOWN]));
                results.first.insert(0, Value::NONE);
                results
            }
            Origin::Assert => arguments.clone(),
            Origin::Inspect => unknown,
            _ => {
                self.escape(arguments.all())?;
                unknown
            }
        })
    }

    /// Whether `redis.call` with these arguments uses only declared keys.
    fn is_confined_command(&mut self, arguments: &List) -> Option<bool> {
        let is_key = |it: &Value| it.is_within(Value::KEY);
        let first: Vec<bool> = arguments.first.iter().skip(1).map(is_key).collect();
        let declared = Declared {
            first: &first,
            rest: is_key(&arguments.rest),
        };
        for number in arguments.at(0).numbers() {
            self.spend(1 + first.len())?;
            if !matches!(self.origins[number].0, Origin::Command(name) if (self.rule)(name, declared))
            {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Calls the closures among the arguments of `redis.register_function`, or in their fields, as FCALL does.
    fn register(&mut self, arguments: Value) -> Option<()> {
        let fields = self.load(arguments & self.tables, None)?;
        for number in (arguments | fields).numbers() {
            self.spend(1)?;
            if let Origin::Closure(at) = self.origins[number].0 {
                let keys = self.value(Origin::Keys(at))?;
                self.enter(at, &List::of(&[keys, Value::UNKNOWN]))?;
            }
        }
        Some(())
    }
}
