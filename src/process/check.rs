//! `--check-config` and `--print-config`. Neither creates or changes a file.

use std::fmt::Write;
use std::path::Path;

use crate::access::token::TokenKeys;
use crate::config::Options;
use crate::config::file::quoted;
use crate::config::printed;
use crate::config::values::Values;
use crate::directory::files::IDENTITY;
use crate::directory::opening::{
    kernel_entropy, open_backup_keyring, open_keyring, require_usable,
};
use crate::node::peers::secrets::ClusterSecrets;
use crate::server::user_files;
use crate::tls;

/// Reads every file that the options name, as a node does at its start. Returns a reason for each that is missing or
/// invalid.
pub(super) fn problems(options: &Options) -> Vec<String> {
    let mut problems = Vec::from_iter(user_files::read(options).err());
    let backup_keys = options.backup_keys.as_deref();
    problems.extend(backup_keys.and_then(|path| open_backup_keyring(path).err()));
    let mut add = |option: &str, problem: Option<String>| {
        problems.extend(problem.map(|problem| format!("{option}: {problem}")));
    };
    if let Some(path) = &options.cluster_secret_file {
        add(
            "cluster-secret-file",
            ClusterSecrets::read(path, kernel_entropy).err(),
        );
    }
    if let Some(path) = &options.token_keys {
        add("token-keys", TokenKeys::read(path).err());
    }
    if let Some(files) = &options.tls {
        add(
            "tls-cert",
            tls::load(files, options.tls_policy, !options.is_standalone()).err(),
        );
    }
    if let Some(data) = &options.data {
        // The directories that do not exist are created.
        let existing = data.ancestors().find(|path| path.exists());
        add("data", existing.and_then(missing_directory));
        add("data", require_usable(data).err());
        let is_new = !data.join(IDENTITY).exists();
        let keyring = options.encryption_keys.as_ref();
        if let Some(path) = keyring.filter(|path| !is_new || path.exists()) {
            let missing = path.parent().and_then(missing_directory);
            add(
                "encryption-keys",
                missing.or_else(|| open_keyring(path, false, 0).err()),
            );
        }
    }
    if let Some(socket) = &options.unix_socket {
        add(
            "unix-socket",
            Path::new(&socket.path).parent().and_then(missing_directory),
        );
    }
    let sql = &options.sql;
    if !["", "none"].contains(&sql.engine.as_str()) && !Path::new(&sql.engine).is_file() {
        add(
            "sql-engine",
            Some(format!("there is no file {}", sql.engine)),
        );
    }
    for directory in &sql.directories {
        add("sql-directories", missing_directory(Path::new(directory)));
    }
    add("sql-output", missing_directory(Path::new(&sql.output)));
    problems
}

/// The problem of a path that is neither empty nor a directory.
fn missing_directory(path: &Path) -> Option<String> {
    let is_missing = !path.as_os_str().is_empty() && !path.is_dir();
    is_missing.then(|| format!("{}: no such directory", path.display()))
}

/// A configuration file with the same effect as `values`, with the source of each value. Passwords are hashed.
///
/// # Errors
/// A user of the configuration file is invalid.
pub(super) fn printed(values: &Values, options: &Options) -> Result<String, String> {
    let mut text = String::new();
    for (setting, value, origin) in values.iter() {
        let _ = writeln!(text, "{}", printed::lines(setting, value, origin));
    }
    for user in user_files::read_configured(options)? {
        let line = format!("user {} {}", user.name, user.text());
        let word = |word: &str| match word.starts_with('#') {
            true => word.to_owned(),
            false => quoted(word),
        };
        let words: Vec<String> = line.split(' ').map(word).collect();
        let _ = writeln!(text, "{}", words.join(" "));
    }
    Ok(text)
}
