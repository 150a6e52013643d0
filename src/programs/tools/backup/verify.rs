//! `marline backup --verify FILE`: verifies a backup, and prints its contents.
//!
//! All checksums are verified, and encrypted blocks are decrypted if there is a key. Every entry is decoded, so that
//! `marline import` accepts what this tool accepts.

use std::sync::Arc;

use crate::date;
use crate::directory::backup::{self, Backup};
use crate::disk::Damage;
use crate::disk::encryption::Keyring;
use crate::tools::offline::{CommandLine, Output, ToolError, Verdict, key_text, print, run_tool};
use crate::tools::options::table;
use crate::tools::output::counted;
use crate::tools::streams::Input;

const USAGE: &str = "\
Usage: marline backup --verify FILE [--encryption-keys FILE]

Reads a complete backup and prints its contents. Without the keyring of an encrypted backup, only the
checksums and the number of shards are verified. The FILE - is stdin.

Exit codes: 0 intact and complete · 1 damaged, incomplete, or cannot be read · 2 usage";

/// Runs the tool with the arguments after `marline backup`, which include `--verify`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "backup",
        USAGE,
        &table::of_offline("verify"),
        args,
        verify_file,
    )
}

fn verify_file(line: &CommandLine) -> Result<i32, ToolError> {
    let path = line.argument("FILE")?;
    let keyrings = line.keyrings()?;
    let input = Input::open(&path)?;
    let verdict = report(read(&input, &keyrings), &input.name, &mut print);
    Ok(verdict.exit_code())
}

/// Reads a whole backup to verify it, and passes no key on.
pub(in crate::tools) fn read(input: &Input, keyrings: &[Arc<Keyring>]) -> Result<Backup, Damage> {
    backup::read(
        &input.disk(),
        &input.name,
        keyrings,
        &mut |_| {},
        &mut |_, _, _| true,
    )
}

/// Prints the result for a file.
fn report(read: Result<Backup, Damage>, file: &str, output: Output<'_>) -> Verdict {
    let backup = match read {
        Ok(backup) => backup,
        Err(damage) => {
            output(&damage.to_string());
            return Verdict::Damaged;
        }
    };
    output(&format!("{file}: {} bytes", backup.bytes));
    for section in &backup.sections {
        let key = key_text(section.key_id);
        for part in section.parts.iter().flatten() {
            let (index, at) = (part.applied.index, date::format(part.applied.at_ms));
            let (shard, keys) = (part.shard, part.keys);
            output(&format!(
                "shard {shard}: entry {index}, {keys} keys, {at}, {key}"
            ));
        }
    }
    let catalog = &backup.catalog;
    for (what, count) in [
        ("users", catalog.users.len()),
        ("libraries of functions", catalog.libraries.len()),
        ("tables", catalog.tables.len()),
        ("settings", catalog.settings.len()),
    ] {
        if count > 0 {
            output(&format!("{what}: {count}"));
        }
    }
    output(&summary(&backup));
    if let Some(id) = backup.encrypted() {
        output(&format!(
            "all checksums are valid; the backup was not decrypted (use --encryption-keys FILE with key {id})"
        ));
        return Verdict::NotDecrypted;
    }
    output("ok");
    Verdict::Intact
}

/// Shards, keys and time of a backup.
pub(in crate::tools) fn summary(backup: &Backup) -> String {
    let shards = counted(backup.shards.into(), "shard");
    let stamps = backup.parts().map(|part| part.applied.at_ms);
    match backup.encrypted() {
        Some(_) if backup.shards == 0 => "an unknown number of shards".to_owned(),
        Some(_) => shards,
        None => {
            let at = date::format(stamps.max().unwrap_or(0));
            format!("{shards}: {} keys, {at}", backup.keys())
        }
    }
}
