//! All users of a node: those of its files, and those that `ACL SETUSER` has stored.
//!
//! A user of a file replaces a stored one of the same name. There is always a default user.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::password;
use super::user::{DEFAULT, InvalidRule, User};

/// Rules by the name of their user.
pub type UserRules = BTreeMap<String, String>;

/// See the module.
#[derive(Debug, Clone)]
pub struct Users {
    configured: BTreeMap<String, Arc<User>>,
    stored: UserRules,
    effective: BTreeMap<String, Arc<User>>,
}

impl Default for Users {
    fn default() -> Self {
        Users::new(Vec::new())
    }
}

impl Users {
    /// These users and, unless it is among them, an open default user.
    pub fn new(configured: Vec<User>) -> Users {
        let mut users = Users {
            configured: BTreeMap::new(),
            stored: UserRules::new(),
            effective: BTreeMap::new(),
        };
        users.configure(configured);
        users
    }

    /// Replaces the users of the files.
    pub fn configure(&mut self, configured: Vec<User>) {
        let by_name = |user: User| (user.name.clone(), Arc::new(user));
        self.configured = configured.into_iter().map(by_name).collect();
        self.combine();
    }

    /// Replaces the stored users.
    pub fn store(&mut self, stored: UserRules) {
        self.stored = stored;
        self.combine();
    }

    fn combine(&mut self) {
        let default = Arc::new(User::new(DEFAULT));
        self.effective = BTreeMap::from([(DEFAULT.to_owned(), default)]);
        for name in self.stored.keys() {
            let user = stored_user(&self.stored, name);
            self.effective.insert(name.clone(), Arc::new(user));
        }
        self.effective.extend(self.configured.clone());
    }

    /// Whether a file defines this user.
    pub fn is_configured(&self, name: &str) -> bool {
        self.configured.contains_key(name)
    }

    /// The user with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.effective.get(name)
    }

    /// The default user.
    pub fn default_user(&self) -> Arc<User> {
        let user = self.effective.get(DEFAULT);
        user.map_or_else(|| Arc::new(User::new(DEFAULT)), Arc::clone)
    }

    /// All users, ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.effective.values()
    }
}

/// The stored user with this name, a new one if there is none.
pub fn stored_user(users: &UserRules, name: &str) -> User {
    let Some(rules) = users.get(name) else {
        return User::new(name);
    };
    User::parse(name, rules).unwrap_or_else(|reason| {
        // Possibly rules of a later version: nothing is allowed rather than too much.
        log::error!("{reason}: the user is disabled on this node");
        User::parse(name, "off").unwrap_or_else(|_| User::new(name))
    })
}

/// The users after `ACL SETUSER name rules`.
///
/// # Errors
/// The first invalid rule.
pub fn with_rules(
    users: &UserRules,
    name: &str,
    rules: &[Cow<'_, [u8]>],
) -> Result<UserRules, InvalidRule> {
    let user = stored_user(users, name).with(rules)?;
    let mut users = users.clone();
    users.insert(name.to_owned(), user.text());
    Ok(users)
}

/// Redis's error for an invalid rule.
pub fn error_text((rule, error): &InvalidRule) -> String {
    let (rule, reason) = (String::from_utf8_lossy(rule), error.text());
    format!("ERR Error in ACL SETUSER modifier '{rule}': {reason}")
}

/// Reads lines `user NAME RULES`. Empty lines and those that begin with `#` are skipped. `new_settings`: for the hashes
/// of plain passwords.
///
/// # Errors
/// What is wrong with a line, with its number.
pub fn decode(text: &str, new_settings: &dyn Fn() -> String) -> Result<Vec<User>, String> {
    let mut users: Vec<User> = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let invalid = |reason: String| format!("line {}: {reason}", number + 1);
        let user = decode_line(line, &new_settings()).map_err(invalid)?;
        let name = &user.name;
        if users.iter().any(|known| known.name == *name) {
            return Err(invalid(format!("user {name} is defined twice")));
        }
        users.push(user);
    }
    Ok(users)
}

/// Reads a line `user NAME RULES`, which may end with `# comment`. `settings`: for the hashes of plain passwords.
///
/// # Errors
/// What is wrong with it.
pub fn decode_line(line: &str, settings: &str) -> Result<User, String> {
    let mut words = line
        .split_ascii_whitespace()
        .take_while(|word| *word != "#");
    let (Some("user"), Some(name)) = (words.next(), words.next()) else {
        return Err("expected 'user NAME RULES'".to_owned());
    };
    let rules = words.map(|rule| match rule.strip_prefix('>') {
        Some(word) => format!("#{}", password::hash(settings, word.as_bytes())),
        None => rule.to_owned(),
    });
    User::parse(name, &rules.collect::<Vec<_>>().join(" "))
}
