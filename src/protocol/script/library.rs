//! The code of a library of functions, and what its first line states.
//!
//! ```text
//!   #!lua name=counters                                          engine and name
//!   redis.register_function('next', function(keys, args) … end)  runs once, when the library is loaded
//! ```
//!
//! A library with the engine `sql` has no functions: the rest of its code is the definition of a table. Loading it
//! adds that table to the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::wire::quote::split_line;

/// The code of libraries by their names.
pub type Libraries = BTreeMap<String, Arc<[u8]>>;

/// Longest code of all libraries, in bytes: each change of the cluster map sends them to every node.
pub const LIBRARIES_BYTES_MAX: usize = 2 << 20;

/// The flags of functions and scripts. The position of a flag is its bit.
const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];
/// The bit of `no-writes`.
pub const NO_WRITES: u8 = 1;
/// The bit of `allow-oom`.
pub const ALLOW_OOM: u8 = 1 << 1;

/// The bit of a flag.
pub(super) fn flag(name: &str) -> Option<u8> {
    let at = FLAGS.iter().position(|flag| *flag == name)?;
    Some(1 << at)
}

/// The names of flags.
pub fn flag_names(flags: u8) -> Vec<&'static str> {
    let names = FLAGS.iter().enumerate();
    let names = names.filter(|(at, _)| flags & 1 << at != 0);
    names.map(|(_, name)| *name).collect()
}

/// Whether this can be the name of a library or a function.
pub fn is_name(name: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    !name.is_empty() && name.iter().all(is_allowed)
}

/// The error for a name that [`is_name`] rejects.
pub(super) const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// The name of a library, and its code after the first line, whose end is the first byte.
///
/// # Errors
/// The first line is invalid.
pub fn split(code: &[u8]) -> Result<(String, &[u8]), String> {
    if !code.starts_with(b"#!") {
        return Err("ERR Missing library metadata".to_owned());
    }
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    let end = code.iter().position(|&byte| byte == b'\n');
    let line = end.map(|end| split_line(&code[..end], &mut text, &mut ranges));
    let (Some(end), Some(Ok(()))) = (end, line) else {
        return Err("ERR Invalid library metadata".to_owned());
    };
    let mut words = ranges.into_iter().map(|range| &text[range]);
    let engine = words.next().unwrap_or_default();
    let engine = String::from_utf8_lossy(engine.get(2..).unwrap_or_default());
    let mut name = None;
    for word in words {
        match word.split_at_checked(5) {
            Some((key, _)) if key.eq_ignore_ascii_case(b"name=") && name.is_some() => {
                let text = "ERR Invalid metadata value, name argument was given multiple times";
                return Err(text.to_owned());
            }
            Some((key, value)) if key.eq_ignore_ascii_case(b"name=") => name = Some(value),
            _ => {
                let word = String::from_utf8_lossy(word);
                return Err(format!("ERR Invalid metadata value given: {word}"));
            }
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    if !is_name(name) {
        return Err(format!("ERR {BAD_NAME}"));
    }
    if !engine.eq_ignore_ascii_case("lua") && !is_table(code) {
        return Err(format!("ERR Engine '{engine}' not found"));
    }
    Ok((String::from_utf8_lossy(name).into_owned(), &code[end..]))
}

/// Whether a library is a table.
pub fn is_table(code: &[u8]) -> bool {
    let first = code.split(u8::is_ascii_whitespace).next();
    first.is_some_and(|word| word.eq_ignore_ascii_case(b"#!sql"))
}

/// The definition of a table; `None`: the library has functions.
pub fn table_definition(code: &[u8]) -> Option<String> {
    let (_, text) = split(code).ok().filter(|_| is_table(code))?;
    Some(String::from_utf8_lossy(text.trim_ascii()).into_owned())
}

/// The library that defines a table.
pub fn table_code(name: &str, definition: &str) -> String {
    format!("#!sql name={name}\n{definition}")
}

/// Checks the length of all libraries.
///
/// # Errors
/// They are too long.
pub fn check(libraries: &Libraries) -> Result<(), String> {
    match libraries.values().map(|code| code.len()).sum::<usize>() <= LIBRARIES_BYTES_MAX {
        true => Ok(()),
        false => Err(format!(
            "the libraries of functions take more than {LIBRARIES_BYTES_MAX} bytes"
        )),
    }
}
