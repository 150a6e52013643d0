//! Fuzzes the rules of ACL SETUSER. Any rules give a user or an error, a user that was stored and read again has the
//! same rights.
//!
//! The input consists of words, separated by newlines: rules, then an empty word, then a command.
#![cfg_attr(not(test), no_main)]

use std::borrow::Cow;

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::access::user::{User, join_selectors};
use marline::access::{password, users};
use marline::command::resolve;
use marline::wire::request::OwnedArgs;

fuzz_target!(|data: &[u8]| {
    let mut words = data.split(|&byte| byte == b'\n');
    let rules: Vec<&[u8]> = words.by_ref().take_while(|word| !word.is_empty()).collect();
    let Ok(rules) = join_selectors(&rules) else {
        return;
    };
    // In place of argon2id, which would take 20 milliseconds.
    let hash = |_: &str, password: &[u8]| password::sha256(password);
    let new = User::new("u");
    let Ok(rules) = new.hash_rules(&rules, "", &hash) else {
        return;
    };
    let user = new.with(&rules).expect("hashed rules are valid");

    let text = user.text();
    let stored = format!("user u {text}\n");
    assert_eq!(
        users::decode(&stored, &String::new),
        Ok(vec![user.clone()]),
        "{text}"
    );

    let mut command = OwnedArgs::default();
    words.for_each(|word| command.push(word));
    let command = command.args();
    if command.is_empty() {
        return;
    }
    let Some(spec) = resolve::command(command).filter(|spec| spec.takes(command.len())) else {
        return;
    };
    let decision = user.check(spec, command);
    assert!(decision.is_ok() || !user.is_unlimited());
    // A further selector can only add rights, and one without rules adds none.
    let extended = user.with(&[Cow::Borrowed(b"()")]).expect("a valid rule");
    assert_eq!(extended.check(spec, command).is_ok(), decision.is_ok());
    let unlimited = user
        .with(&[Cow::Borrowed(b"(~* &* +@all)")])
        .expect("a valid rule");
    assert_eq!(unlimited.check(spec, command), Ok(()));
});
