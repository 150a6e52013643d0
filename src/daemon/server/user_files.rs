//! Users that files define: `--password-file`, `--users`, and `requirepass` and `user` lines of the configuration.

use crate::access::user::{self, DEFAULT, User};
use crate::access::{password, users};
use crate::config::Options;
use crate::directory::opening::kernel_entropy;
use crate::secrets::{read_secrets, require_private};

/// Returns the users of all files.
///
/// # Errors
/// A file cannot be read, is accessible to other users of the system, or is malformed.
pub fn read(options: &Options) -> Result<Vec<User>, String> {
    let mut users = read_files(options)?;
    add_configured(options, &mut users)?;
    Ok(users)
}

/// Returns the users of the configuration file alone.
///
/// # Errors
/// As [`read`], if it has any.
pub fn read_configured(options: &Options) -> Result<Vec<User>, String> {
    if options.config_users.is_empty() {
        return Ok(Vec::new());
    }
    let mut users = read_files(options)?;
    let count = users.len();
    add_configured(options, &mut users)?;
    Ok(users.split_off(count))
}

fn read_files(options: &Options) -> Result<Vec<User>, String> {
    let mut users = Vec::new();
    if let Some(path) = &options.users {
        let shown = path.display();
        let text = read_secrets(path)?;
        let lines: Vec<String> = text.lines().map(|it| with_channels(it, options)).collect();
        let read = users::decode(&lines.join("\n"), &new_settings);
        users = read.map_err(|error| format!("{shown}: {error}"))?;
    }
    if let Some(path) = &options.password_file {
        let shown = path.display();
        let text = read_secrets(path)?;
        let word = text.lines().next().unwrap_or_default();
        if word.is_empty() {
            return Err(format!("{shown}: the first line must be the password"));
        }
        if users.iter().any(|user| user.name == DEFAULT) {
            return Err(format!("{shown}: --users defines the default user as well"));
        }
        users.push(default_user(word)?);
    }
    Ok(users)
}

/// As in Redis, another definition of the default user takes precedence over `requirepass`.
fn add_configured(options: &Options, users: &mut Vec<User>) -> Result<(), String> {
    let configured = &options.config_users;
    for path in &configured.secret_files {
        if let Err(reason) = require_private(path) {
            log::warn!("the configuration contains a password: {reason}");
        }
    }
    for (place, line) in &configured.lines {
        let user = users::decode_line(&with_channels(line, options), &new_settings());
        let user = user.map_err(|reason| format!("{place}: {reason}"))?;
        if users.iter().any(|known| known.name == user.name) {
            return Err(format!("{place}: user {} is defined twice", user.name));
        }
        users.push(user);
    }
    let Some(word) = &configured.password else {
        return Ok(());
    };
    match users.iter().find(|user| user.name == DEFAULT) {
        None => users.push(default_user(word)?),
        Some(user) if user.is_open() => {
            return Err(
                "requirepass: the default user is also defined with nopass; remove one of the two"
                    .to_owned(),
            );
        }
        Some(_) => log::warn!("requirepass: no effect: the default user has another definition"),
    }
    Ok(())
}

/// A line `user NAME RULES` with the channels of `acl-pubsub-default`.
fn with_channels(line: &str, options: &Options) -> String {
    let words: Vec<&[u8]> = line.split_ascii_whitespace().map(str::as_bytes).collect();
    match words.split_at_checked(2) {
        Some((head @ [b"user", _], rules)) if options.config_users.has_all_channels => {
            let words = [head, &user::with_all_channels(rules, true)].concat();
            String::from_utf8_lossy(&words.join(&b' ')).into_owned()
        }
        _ => line.to_owned(),
    }
}

fn default_user(word: &str) -> Result<User, String> {
    let hash = password::hash(&new_settings(), word.as_bytes());
    User::parse(DEFAULT, &format!("on #{hash} ~* &* +@all"))
}

fn new_settings() -> String {
    let mut salt = [0; password::SALT_BYTES];
    kernel_entropy()(&mut salt);
    password::settings(salt)
}
