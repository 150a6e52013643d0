//! Fuzzes tokens. Without the key, there is no valid token but the recorded one. With it, any claims give a token that
//! respects the limits, or an error.
//!
//! The first byte selects the case. The rest is a token, in which the bytes 1 to 3 stand for the parts of the recorded
//! one; or header and claims, separated by a newline, which are signed.
#![cfg_attr(not(test), no_main)]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, EncodingKey, crypto};
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::access::token::{Grant, TokenKeys};

const SECRET: &str = "a-secret-with-more-than-32-characters";
const AUDIENCE: &str = "marline";
const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

fn recorded(keys: &TokenKeys) -> String {
    let grant = Grant {
        user: "app",
        scope: "read:app:*",
        audience: AUDIENCE,
        id: "1",
        valid: [NOW, NOW + 60],
    };
    keys.sign(None, &grant).expect("a valid grant")
}

fn forge(keys: &TokenKeys, script: &[u8]) {
    let recorded = recorded(keys);
    let parts: Vec<&str> = recorded.split('.').collect();
    let mut token = Vec::new();
    for &byte in script {
        match parts.get(usize::from(byte).wrapping_sub(1)) {
            Some(part) => token.extend_from_slice(part.as_bytes()),
            None => token.push(byte),
        }
    }
    let is_valid = keys.verify(&token, AUDIENCE, NOW).is_ok();
    assert_eq!(is_valid, token == recorded.as_bytes());
}

fn sign(keys: &TokenKeys, script: &[u8]) {
    let mut parts = script.splitn(2, |&byte| byte == b'\n');
    let [header, claims] =
        [parts.next(), parts.next()].map(|part| BASE64.encode(part.unwrap_or_default()));
    let message = format!("{header}.{claims}");
    let key = EncodingKey::from_secret(SECRET.as_bytes());
    let signature = crypto::sign(message.as_bytes(), &key, Algorithm::HS256).expect("a valid key");
    if let Ok(token) = keys.verify(format!("{message}.{signature}").as_bytes(), AUDIENCE, NOW) {
        assert_eq!(token.key, "id");
        assert!(token.expires > NOW && token.expires <= NOW + DAY + 30);
    }
}

fuzz_target!(|data: &[u8]| {
    let keys = TokenKeys::parse(&format!("id HS256 issuer {SECRET}")).expect("a valid key");
    match data {
        [0, script @ ..] => forge(&keys, script),
        [_, script @ ..] => sign(&keys, script),
        [] => {}
    }
});
