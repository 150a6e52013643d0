//! Commands that change the libraries of functions.

use crate::catalog::Catalog;
use crate::command::id::CommandId;
use crate::command::parse;
use crate::script::functions::Functions;
use crate::script::library::{self, Libraries};
use crate::store::working;
use crate::wire::rdb::write::{PayloadError, read_libraries};
use crate::wire::reply::NO_MEMORY_LEFT;
use crate::wire::request::Args;

/// Whether a command changes the libraries.
pub fn is_change(command: CommandId) -> bool {
    matches!(
        command,
        CommandId::FunctionLoad
            | CommandId::FunctionDelete
            | CommandId::FunctionFlush
            | CommandId::FunctionRestore
    )
}

/// The catalog after a FUNCTION command.
///
/// # Errors
/// Why the command fails.
pub fn change(
    functions: &mut Functions,
    mut catalog: Catalog,
    command: CommandId,
    args: Args<'_>,
) -> Result<Catalog, String> {
    // Those of changes that have failed.
    functions.forget_unused();
    if command == CommandId::FunctionLoad && library::is_table(args.at(args.len() - 1)) {
        // A table may have the name of a library.
        let tables = Catalog {
            tables: catalog.tables,
            ..Catalog::default()
        };
        let mut tables = tables.with_tables_as_libraries()?;
        load(functions, &mut tables.libraries, args)?;
        catalog.tables = tables.with_own_tables().tables;
        return Ok(catalog);
    }
    let next = &mut catalog.libraries;
    match command {
        CommandId::FunctionLoad => _ = load(functions, next, args)?,
        CommandId::FunctionDelete => {
            let name = str::from_utf8(args.at(2)).ok();
            let deleted = name.and_then(|name| next.remove(name));
            deleted.ok_or("ERR Library not found")?;
        }
        CommandId::FunctionRestore => restore(functions, next, args)?,
        _ => flush(next, args)?,
    }
    // The dump of an earlier release may have tables.
    Ok(catalog.with_own_tables())
}

/// FUNCTION LOAD [REPLACE] code.
fn load(
    functions: &mut Functions,
    libraries: &mut Libraries,
    args: Args<'_>,
) -> Result<String, String> {
    let options = args.take(args.len() - 1).skip(2);
    if let Some(word) = options.iter().find(|word| !parse::is(word, "REPLACE")) {
        let word = String::from_utf8_lossy(parse::as_c_string(word));
        return Err(format!("ERR Unknown option given: {word}"));
    }
    functions.add(libraries, args.at(args.len() - 1), !options.is_empty())
}

/// FUNCTION FLUSH [ASYNC | SYNC].
fn flush(libraries: &mut Libraries, args: Args<'_>) -> Result<(), String> {
    let is_valid = |word: &[u8]| parse::is(word, "SYNC") || parse::is(word, "ASYNC");
    if !args.get(2).is_none_or(is_valid) {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned());
    }
    libraries.clear();
    Ok(())
}

/// FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE].
fn restore(
    functions: &mut Functions,
    libraries: &mut Libraries,
    args: Args<'_>,
) -> Result<(), String> {
    let policy = args.get(3).unwrap_or(b"APPEND");
    let is = |word: &str| parse::is(policy, word);
    if !(is("FLUSH") || is("APPEND") || is("REPLACE")) {
        let text =
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
        return Err(text.to_owned());
    }
    let codes = read_libraries(args.at(2), working::is_available).map_err(|error| match error {
        PayloadError::Footer => "ERR DUMP payload version or checksum are wrong",
        PayloadError::Value => "ERR given type is not a function",
        PayloadError::Memory => NO_MEMORY_LEFT,
    })?;
    let mut new = Libraries::new();
    for code in &codes {
        functions.add(&mut new, code, false)?;
    }
    if is("FLUSH") {
        libraries.clear();
    }
    functions.add_all(libraries, new, is("REPLACE"))
}
