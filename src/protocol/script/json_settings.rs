//! The settings of `cjson`. Each has a function that changes it, if it gets arguments, and returns it.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value};

use super::error::failed;

/// Tables are never nested more deeply than this, whatever the settings are: the conversions are recursive.
const DEPTH_MAX: i64 = 1_000;
const INT_MAX: i64 = i32::MAX as i64;
/// The values of a switch. Only `encode_invalid_numbers` has the last one.
const CHOICES: [&str; 3] = ["off", "on", "null"];

/// A setting; its position in [`Settings`].
#[derive(Clone, Copy)]
pub(super) enum Setting {
    /// Whether a sparse array becomes an object, instead of an error.
    SparseConverts,
    /// An array is sparse if it has this many times more places than values; 0: never.
    SparseRatio,
    /// An array up to this length is not sparse.
    SparseSafeLen,
    EncodeDepth,
    DecodeDepth,
    /// The digits of a number.
    Precision,
    /// Concerns only the memory of lua-cjson.
    KeepsBuffer,
    /// A position in [`CHOICES`].
    EncodeInvalid,
    DecodeInvalid,
    /// Whether decoded arrays get a metatable, so that empty ones are encoded as arrays.
    MarksArrays,
}

/// The values of a setting.
enum Kind {
    Integer(RangeInclusive<i64>),
    /// So many of [`CHOICES`], or a boolean.
    Switch(usize),
}

use Kind::{Integer, Switch};

/// The functions, and the setting of each argument.
const FUNCTIONS: [(&str, &[(Setting, Kind)]); 8] = [
    (
        "encode_sparse_array",
        &[
            (Setting::SparseConverts, Switch(2)),
            (Setting::SparseRatio, Integer(0..=INT_MAX)),
            (Setting::SparseSafeLen, Integer(0..=INT_MAX)),
        ],
    ),
    (
        "encode_max_depth",
        &[(Setting::EncodeDepth, Integer(1..=INT_MAX))],
    ),
    (
        "decode_max_depth",
        &[(Setting::DecodeDepth, Integer(1..=INT_MAX))],
    ),
    (
        "encode_number_precision",
        &[(Setting::Precision, Integer(1..=14))],
    ),
    ("encode_keep_buffer", &[(Setting::KeepsBuffer, Switch(2))]),
    (
        "encode_invalid_numbers",
        &[(Setting::EncodeInvalid, Switch(3))],
    ),
    (
        "decode_invalid_numbers",
        &[(Setting::DecodeInvalid, Switch(2))],
    ),
    (
        "decode_array_with_array_mt",
        &[(Setting::MarksArrays, Switch(2))],
    ),
];

/// The settings of one instance of the library.
pub(super) struct Settings([Cell<i64>; 10]);

impl Settings {
    /// The defaults. Adds the functions that change them to `library`.
    pub(super) fn add_to(lua: &Lua, library: &Table) -> mlua::Result<Rc<Settings>> {
        let defaults = [0, 2, 10, DEPTH_MAX, DEPTH_MAX, 14, 1, 0, 1, 0];
        let settings = Rc::new(Settings(defaults.map(Cell::new)));
        for (name, arguments) in FUNCTIONS {
            let settings = Rc::clone(&settings);
            let call = move |lua: &Lua, values| settings.call(lua, name, arguments, &values);
            library.set(name, lua.create_function(call)?)?;
        }
        Ok(settings)
    }

    pub(super) fn get(&self, setting: Setting) -> usize {
        self.0[setting as usize].get() as usize
    }

    /// The greatest depth that a setting allows.
    pub(super) fn depth_max(&self, setting: Setting) -> usize {
        self.get(setting).min(DEPTH_MAX as usize)
    }

    fn call(
        &self,
        lua: &Lua,
        name: &str,
        arguments: &[(Setting, Kind)],
        values: &MultiValue,
    ) -> mlua::Result<MultiValue> {
        if values.len() > arguments.len() {
            return bad_argument(lua, name, arguments.len(), "found too many arguments");
        }
        let mut results = MultiValue::new();
        for (nth, (setting, kind)) in arguments.iter().enumerate() {
            let stored = &self.0[*setting as usize];
            if let Some(value) = values.get(nth).filter(|value| !value.is_nil()) {
                match kind.parse(lua, value)? {
                    Ok(number) => stored.set(number),
                    Err(reason) => return bad_argument(lua, name, nth, &reason),
                }
            }
            results.push_back(match (kind, stored.get()) {
                (Integer(_), number) => Value::Integer(number),
                (Switch(_), choice @ 0..=1) => Value::Boolean(choice == 1),
                (Switch(_), _) => Value::String(lua.create_string(CHOICES[2])?),
            });
        }
        Ok(results)
    }
}

impl Kind {
    /// The value of an argument, or why it is invalid.
    fn parse(&self, lua: &Lua, value: &Value) -> mlua::Result<Result<i64, String>> {
        let expected = |kind: &str| format!("{kind} expected, got {}", value.type_name());
        Ok(match (self, value) {
            (Switch(_), Value::Boolean(is_on)) => Ok(i64::from(*is_on)),
            (Switch(count), _) => match lua.coerce_string(value.clone())? {
                Some(word) => {
                    let found = CHOICES[..*count].iter().position(|choice| word == choice);
                    let invalid = || format!("invalid option '{}'", word.to_string_lossy());
                    found.map(|at| at as i64).ok_or_else(invalid)
                }
                None => Err(expected("string")),
            },
            (Integer(range), _) => match lua.coerce_number(value.clone())? {
                Some(number) if range.contains(&(number as i64)) => Ok(number as i64),
                Some(_) => Err(format!(
                    "expected integer between {} and {}",
                    range.start(),
                    range.end()
                )),
                None => Err(expected("number")),
            },
        })
    }
}

/// The error of a function for its `nth` argument, counted from 0.
pub(super) fn bad_argument<T>(lua: &Lua, name: &str, nth: usize, reason: &str) -> mlua::Result<T> {
    failed(
        lua,
        &format!("bad argument #{} to '{name}' ({reason})", nth + 1),
    )
}
