//! A user: its passwords and rights.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::command::spec::CommandSpec;
use crate::wire::request::Args;

use super::password;
use super::revoked::{REVOKE, Revoked};
use super::rule::RuleError;
use super::selector::{Denial, Selector};

/// Name of the user that connections have before they authenticate.
pub const DEFAULT: &str = "default";

/// A rule of `ACL SETUSER` and why it is rejected.
pub type InvalidRule = (Vec<u8>, RuleError);

/// A user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Its name.
    pub name: String,
    /// Whether it can authenticate.
    pub is_on: bool,
    /// Whether every password is accepted.
    pub is_passwordless: bool,
    /// `sanitize-payload` or `skip-sanitize-payload`, which have no effect.
    sanitizes: Option<bool>,
    /// Hashes of its passwords.
    pub passwords: Vec<String>,
    /// Its revoked tokens.
    pub revoked: Revoked,
    /// Its selectors. The first one always exists.
    pub selectors: Vec<Selector>,
}

impl User {
    /// A user without rights, or the default user with all rights.
    pub fn new(name: &str) -> User {
        let is_default = name == DEFAULT;
        User {
            name: name.to_owned(),
            is_on: is_default,
            is_passwordless: is_default,
            sanitizes: None,
            passwords: Vec::new(),
            revoked: Revoked::default(),
            selectors: vec![match is_default {
                true => Selector::unlimited(),
                false => Selector::default(),
            }],
        }
    }

    /// Whether connections have this user without a password.
    pub fn is_open(&self) -> bool {
        self.is_on && self.is_passwordless
    }

    /// The user without passwords, whose selectors are empty unless a query may return their keys. As for any command,
    /// one selector must allow both the query and the key, unless it [allows](Selector::may_export) the same by other
    /// commands.
    pub fn for_query(&self, spec: &CommandSpec, args: Args<'_>) -> User {
        let selectors = self.selectors.iter().map(|selector| {
            match selector.check(spec, args).is_ok() || selector.may_export() {
                true => selector.clone(),
                false => Selector::default(),
            }
        });
        User {
            selectors: selectors.collect(),
            ..User::new(&self.name)
        }
    }

    /// Whether a selector allows some command that writes.
    pub fn may_write(&self) -> bool {
        self.selectors.iter().any(Selector::may_write)
    }

    /// Whether it may do everything.
    pub fn is_unlimited(&self) -> bool {
        self.selectors.iter().any(Selector::is_unlimited)
    }

    /// The user after these rules. `rules`: [joined](join_selectors), with [hashed passwords](Self::hash_rules).
    ///
    /// # Errors
    /// The first invalid rule.
    pub fn with(&self, rules: &[Cow<'_, [u8]>]) -> Result<User, InvalidRule> {
        let mut user = self.clone();
        for rule in rules {
            let invalid = |error| (rule.to_vec(), error);
            user.apply(rule).map_err(invalid)?;
        }
        Ok(user)
    }

    fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if rule.is_empty() {
            return Ok(());
        }
        let is_valid = |c: char| !c.is_control();
        let text = str::from_utf8(rule).map_err(|_| RuleError::Syntax)?;
        let text = Some(text).filter(|text| text.chars().all(is_valid));
        let text = text.ok_or(RuleError::Syntax)?;
        if let Some(token) = text.strip_prefix(REVOKE) {
            return self.revoked.add(token);
        }
        match text.to_ascii_lowercase().as_str() {
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            "sanitize-payload" => self.sanitizes = Some(true),
            "skip-sanitize-payload" => self.sanitizes = Some(false),
            "nopass" => {
                self.is_passwordless = true;
                self.passwords.clear();
            }
            "resetpass" => {
                self.is_passwordless = false;
                self.passwords.clear();
            }
            "clearselectors" => self.selectors.truncate(1),
            "reset" => {
                *self = User {
                    is_on: false,
                    is_passwordless: false,
                    sanitizes: Some(true),
                    selectors: vec![Selector::default()],
                    ..User::new(&self.name)
                }
            }
            _ => match text.split_at_checked(1) {
                Some(("#", hash)) => {
                    check_hash(hash)?;
                    self.is_passwordless = false;
                    if !self.passwords.iter().any(|known| known == hash) {
                        self.passwords.push(hash.to_owned());
                    }
                }
                Some(("!", hash)) => {
                    check_hash(hash)?;
                    let at = self.passwords.iter().position(|known| known == hash);
                    self.passwords.remove(at.ok_or(RuleError::UnknownPassword)?);
                }
                Some(("(", rules)) if rules.ends_with(')') => {
                    let mut selector = Selector::default();
                    let rules = rules[..rules.len() - 1].split(' ');
                    for rule in rules.filter(|rule| !rule.is_empty()) {
                        // It would end the selector when its text is parsed.
                        if rule.ends_with(')') {
                            return Err(RuleError::Syntax);
                        }
                        selector.apply(rule)?;
                    }
                    self.selectors.push(selector);
                }
                _ => self.selectors[0].apply(text)?,
            },
        }
        Ok(())
    }

    /// The settings of its argon2id hashes. All are equal, except after concurrent changes.
    pub fn settings(&self) -> BTreeSet<&str> {
        let passwords = self.passwords.iter();
        passwords
            .filter_map(|hash| password::settings_of(hash))
            .collect()
    }

    fn settings_of_new<'s>(&'s self, new: &'s str) -> &'s str {
        let is_current = |settings: &&str| password::has_same_parameters(settings, new);
        self.settings().into_iter().find(is_current).unwrap_or(new)
    }

    /// The argon2id hashes that [`hash_rules`](Self::hash_rules) needs: settings and passwords.
    pub fn passwords_to_hash<'r>(
        &self,
        rules: &'r [Cow<'_, [u8]>],
        new: &str,
    ) -> Vec<(String, &'r [u8])> {
        let new = self.settings_of_new(new);
        let mut all = Vec::new();
        for rule in rules {
            match rule.split_first() {
                Some((b'>', password)) => all.push((new.to_owned(), password)),
                Some((b'<', password)) => {
                    let mut settings = self.settings();
                    settings.insert(new);
                    all.extend(settings.into_iter().map(|it| (it.to_owned(), password)));
                }
                _ => {}
            }
        }
        all
    }

    /// The rules with hashes in place of passwords. `new`: settings for the first password of a user. `hash`: the
    /// argon2id hash of a password with these settings.
    ///
    /// # Errors
    /// The first invalid rule.
    pub fn hash_rules<'r>(
        &self,
        rules: &'r [Cow<'r, [u8]>],
        new: &str,
        hash: &dyn Fn(&str, &[u8]) -> String,
    ) -> Result<Vec<Cow<'r, [u8]>>, InvalidRule> {
        let new = self.settings_of_new(new);
        let (mut user, mut hashed) = (self.clone(), Vec::with_capacity(rules.len()));
        for rule in rules {
            let invalid = |error| (rule.to_vec(), error);
            let from = hashed.len();
            match rule.split_first() {
                Some((b'>', password)) => {
                    let rule = format!("#{}", hash(new, password));
                    hashed.push(Cow::Owned(rule.into_bytes()));
                }
                Some((b'<', password)) => {
                    let known = user.passwords.iter();
                    let known = known.filter(|known| is_hash_of(known, password, hash));
                    hashed.extend(known.map(|known| Cow::Owned(format!("!{known}").into_bytes())));
                    if hashed.len() == from {
                        return Err(invalid(RuleError::UnknownPassword));
                    }
                }
                _ => hashed.push(Cow::Borrowed(&**rule)),
            }
            for rule in &hashed[from..] {
                user.apply(rule).map_err(invalid)?;
            }
        }
        Ok(hashed)
    }

    /// Whether it has this hash of a password.
    pub fn has_password(&self, hash: &str) -> bool {
        let is_known = |found, known: &String| found | password::is_equal(known, hash);
        self.passwords.iter().fold(false, is_known)
    }

    /// The words that `ACL GETUSER` calls flags.
    pub fn flags(&self) -> Vec<&'static str> {
        let sanitizes = self.sanitizes.map(|sanitizes| match sanitizes {
            true => "sanitize-payload",
            false => "skip-sanitize-payload",
        });
        let flags = [
            Some(if self.is_on { "on" } else { "off" }),
            self.is_passwordless.then_some("nopass"),
            sanitizes,
        ];
        flags.into_iter().flatten().collect()
    }

    /// The rules that create it, as in `ACL LIST`.
    pub fn text(&self) -> String {
        let flags = self.flags().into_iter().map(str::to_owned);
        let passwords = self.passwords.iter().map(|hash| format!("#{hash}"));
        let further = self.selectors[1..].iter();
        let selectors = [self.selectors[0].text()].into_iter();
        let selectors = selectors.chain(further.map(|selector| format!("({})", selector.text())));
        let rules = flags
            .chain(passwords)
            .chain(self.revoked.rules())
            .chain(selectors);
        rules.collect::<Vec<_>>().join(" ")
    }

    /// Reads what [`text`](Self::text) returns.
    ///
    /// # Errors
    /// What is wrong.
    pub fn parse(name: &str, rules: &str) -> Result<User, String> {
        let words: Vec<&[u8]> = rules
            .split(' ')
            .filter(|word| !word.is_empty())
            .map(str::as_bytes)
            .collect();
        let user = User {
            is_on: false,
            is_passwordless: false,
            selectors: vec![Selector::default()],
            ..User::new(name)
        };
        let rules = join_selectors(&words);
        let rules = rules.map_err(|_| format!("user {name}: a parenthesis is not closed"))?;
        user.with(&rules).map_err(|(rule, error)| {
            // An invalid rule may be a password without its `>`, or the rest of one with a blank.
            let number = rules.iter().take_while(|it| it[..] != rule[..]).count() + 1;
            format!("user {name}: rule {number}: {}", error.text())
        })
    }

    /// Checks whether it may run a command with these arguments.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self, spec: &CommandSpec, args: Args<'_>) -> Result<(), Denial> {
        let mut denial = None;
        for selector in &self.selectors {
            match selector.check(spec, args) {
                Ok(()) => return Ok(()),
                Err(reason) => denial = denial.max(Some(reason)),
            }
        }
        denial.map_or(Ok(()), Err)
    }
}

fn check_hash(hash: &str) -> Result<(), RuleError> {
    match password::is_hash(hash) {
        true => Ok(()),
        false => Err(RuleError::MalformedHash),
    }
}

/// Whether a text can be the name of a user.
pub fn is_name(name: &[u8]) -> bool {
    let is_valid = |text: &str| !text.chars().any(|c| c.is_control() || c.is_whitespace());
    !name.is_empty() && str::from_utf8(name).is_ok_and(is_valid)
}

/// The words of rules with `allchannels` wherever a selector begins: at the start if the user `is_new`, after `reset`,
/// and in parentheses.
pub fn with_all_channels<'r>(words: &[&'r [u8]], is_new: bool) -> Vec<&'r [u8]> {
    let mut all: Vec<&[u8]> = Vec::from_iter(is_new.then_some(&b"allchannels"[..]));
    for &word in words {
        match word.strip_prefix(b"(") {
            Some(rest) => all.extend([b"(allchannels", rest]),
            None if word.eq_ignore_ascii_case(b"reset") => all.extend([word, b"allchannels"]),
            None => all.push(word),
        }
    }
    all
}

/// The rules with each selector as one rule: its parentheses may enclose several arguments.
///
/// # Errors
/// The beginning of a selector that has no end.
pub fn join_selectors<'r>(rules: &[&'r [u8]]) -> Result<Vec<Cow<'r, [u8]>>, &'r [u8]> {
    let mut joined = Vec::with_capacity(rules.len());
    let mut rules = rules.iter();
    while let Some(&rule) = rules.next() {
        if !rule.starts_with(b"(") || rule.ends_with(b")") {
            joined.push(Cow::Borrowed(rule));
            continue;
        }
        let mut selector = rule.to_vec();
        while !selector.ends_with(b")") {
            let next = rules.next().ok_or(rule)?;
            selector.push(b' ');
            selector.extend_from_slice(next);
        }
        joined.push(Cow::Owned(selector));
    }
    Ok(joined)
}

fn is_hash_of(known: &str, password: &[u8], hash: &dyn Fn(&str, &[u8]) -> String) -> bool {
    let hash = match password::settings_of(known) {
        Some(settings) => hash(settings, password),
        None => password::sha256(password),
    };
    password::is_equal(known, &hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::resolve;
    use crate::wire::request::OwnedArgs;

    fn apply(user: &User, rules: &str) -> Result<User, InvalidRule> {
        let words: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
        let rules = join_selectors(&words).expect("balanced parentheses");
        let new = password::settings(*b"saltsaltsaltsalt");
        user.with(&user.hash_rules(&rules, &new, &password::hash)?)
    }

    fn user(rules: &str) -> User {
        apply(&User::new("u"), rules).expect(rules)
    }

    fn check(user: &User, command: &str) -> Result<(), Denial> {
        let mut args = OwnedArgs::default();
        command
            .split(' ')
            .for_each(|word| args.push(word.as_bytes()));
        let spec = resolve::command(args.args()).expect(command);
        user.check(spec, args.args())
    }

    #[test]
    #[rustfmt::skip]
    fn commands_keys_and_channels_are_allowed_by_rules() {
        let (no_command, no_key, no_channel) = (Err(Denial::Command), |at| Err(Denial::Key(at)), |at| Err(Denial::Channel(at)));
        for (rules, command, expected) in [
            ("", "get k", no_command),
            ("", "auth x", Ok(())),
            ("+get", "get k", no_key(1)),
            ("+get ~k", "get k", Ok(())),
            ("+get ~a* ~b*", "get b1", Ok(())),
            ("+get allkeys", "get k", Ok(())),
            ("+@all ~a", "mget a b", no_key(2)),
            ("+@all ~a", "keys *", Ok(())),
            ("+@all ~a", "sort a by nosort store b", no_key(5)),
            ("+@all ~a", "sort a by b*", Err(Denial::Pattern(3))),
            ("+@all ~a ~b*", "sort_ro a get #", Err(Denial::Pattern(3))),
            ("+@all %R~* ~b", "sort a by c* get d* store b", Ok(())),
            ("+@all -@write ~*", "set a 1", no_command),
            ("+@all -@write +set ~*", "set a 1", Ok(())),
            ("+@all -@all ~*", "get a", no_command),
            ("+@all %R~a", "get a", Ok(())),
            ("+@all %R~a", "set a 1", no_key(1)),
            ("+@all %W~a", "get a", no_key(1)),
            ("+@all %W~a", "append a 1", Ok(())),
            ("+@all %W~a", "set a 1", Ok(())),
            ("+@all %W~a", "set a 1 get", no_key(1)),
            ("+@all %R~a", "bitfield a get u8 0", Ok(())),
            ("+@all %R~a", "bitfield a set u8 0 1", no_key(1)),
            ("+@all %R~a %W~a", "getdel a", Ok(())),
            ("+@all %R~a %W~b", "copy a b", Ok(())),
            ("+@all %R~a %W~b", "copy b a", no_key(1)),
            ("+@all %R~a %W~b", "exists b", Ok(())),
            ("+config|get", "config get port", Ok(())),
            ("+config|get", "config set port 1", no_command),
            ("+config -config|set", "config get port", Ok(())),
            ("+config -config|set", "config set port 1", no_command),
            ("+config", "config set maxclients 5 RequirePass x", no_command),
            ("+config", "config set sentinel-name requirepass", Ok(())),
            ("+config +acl|setuser", "config set requirepass x", Ok(())),
            ("+@all -backup +sync", "sync", no_command),
            ("+backup +sync", "sync", Ok(())),
            ("+select|0", "select 0", Ok(())),
            ("+select|0", "select 1", no_command),
            ("+select|0 -select", "select 0", no_command),
            ("+publish &news:*", "publish news:1 x", Ok(())),
            ("+publish &news:*", "publish other x", no_channel(1)),
            ("+@all &news:*", "subscribe news:1 other", no_channel(2)),
            ("+@all &news:*", "psubscribe news:*", Ok(())),
            ("+@all &news:*", "psubscribe news:1*", no_channel(1)),
            ("+@all &news:*", "unsubscribe other", Ok(())),
            ("+@all allchannels", "psubscribe *", Ok(())),
            ("+get ~a (+set ~b)", "set b 1", Ok(())),
            ("+get ~a (+set ~b)", "set a 1", no_key(1)),
            ("+get ~a (+set ~b)", "get b", no_key(1)),
            ("+get ~a (+set ~b) clearselectors", "set b 1", no_command),
        ] {
            let rules = format!("on {rules}");
            assert_eq!(check(&user(rules.trim_end()), command), expected, "{rules}: {command}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn invalid_rules_are_rejected() {
        for (rules, error) in [
            ("x", RuleError::Syntax),
            (")", RuleError::Syntax),
            ("%~a", RuleError::Syntax),
            ("%X~a", RuleError::Syntax),
            ("%Ra", RuleError::Syntax),
            ("(on)", RuleError::Syntax),
            ("+nonesuch", RuleError::UnknownCommand),
            ("-@nonesuch", RuleError::UnknownCommand),
            ("+config|nonesuch", RuleError::UnknownCommand),
            ("-select|0", RuleError::UnknownCommand),
            ("+config|get|port", RuleError::ArgumentOfSubcommand),
            ("allkeys ~a", RuleError::AllKeys),
            ("allchannels &a", RuleError::AllChannels),
            ("#abc", RuleError::MalformedHash),
            ("revoke:", RuleError::Syntax),
            ("<x", RuleError::UnknownPassword),
        ] {
            assert_eq!(apply(&User::new("u"), rules).map_err(|(_, error)| error), Err(error), "{rules}");
        }
        assert!(apply(&User::new("u"), "+@all ~a\n").is_err(), "a control character");
        assert_eq!(join_selectors(&[b"on", b"(+get", b"~a"]), Err(&b"(+get"[..]));
    }

    #[test]
    fn the_text_of_a_user_creates_the_same_user() {
        for rules in [
            "on nopass ~* &* +@all",
            "off ~a* %R~b %W~c &x +@read -mget +config|get",
            "reset on >one >two +@all -@dangerous +eval",
            "on ~a +get (~b +set) (%R~c &d +@all -@write)",
            "skip-sanitize-payload +select|0",
            "+select|0 +select|0",
            "%R~* %W~* ~a",
            "on revoke:a revoke:b:1000000 ~a",
        ] {
            let user = user(rules);
            assert_eq!(User::parse("u", &user.text()), Ok(user.clone()), "{rules}");
        }
        assert_eq!(User::new(DEFAULT).text(), "on nopass ~* &* +@all");
        assert!(User::new(DEFAULT).is_unlimited() && !user("+@all ~*").is_unlimited());
    }

    #[test]
    fn passwords_are_known_until_they_are_removed() {
        let before = user("on >one >two >one");
        let hashes = ["one", "two"].map(|word| {
            let settings = before.settings().first().map_or("", |settings| settings);
            password::hash(settings, word.as_bytes())
        });
        assert_eq!(before.passwords, hashes, "one salt, no duplicate");
        let after = |rules| apply(&before, rules).expect(rules).passwords;
        assert_eq!(after("<one"), hashes[1..]);
        assert_eq!(after("resetpass >two"), hashes[1..]);
        assert_eq!(after("resetpass >one <one"), [""; 0]);
        assert_eq!(after("nopass"), [""; 0]);
        // Both hashes of the same password are removed.
        let sha256 = format!("#{}", password::sha256(b"one"));
        assert_eq!(after(&format!("{sha256} <one")), hashes[1..]);
    }
}
