//! Hashes of passwords: argon2id, and SHA-256 as in Redis.
//!
//! ```text
//!   $argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHRzYWx0c2FsdA$…     the PHC string format
//!   ╰───────────────── settings ─────────────────────────╯ hash
//!   5e884898da28047151d0e56f8dd6292773603d0d6aabbdd62a11ef72…   SHA-256 in hexadecimal digits
//! ```
//!
//! Each guess of a password costs 19 MiB of memory and about 20 milliseconds with argon2id, and nothing with SHA-256,
//! which is accepted for compatibility. All passwords of a user share their settings: one computation compares a
//! password with all of them, and a password that is added twice is the same text.
//!
//! Sources: RFC 9106 (argon2); the parameters are OWASP's minimum.

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};

use crate::machine::account;

/// Number of hexadecimal digits of a SHA-256 hash.
const SHA256_CHARS: usize = 64;
/// Length of a hash of argon2id.
const HASH_BYTES: usize = 32;
/// Length of a new salt.
pub const SALT_BYTES: usize = 16;
/// Lengths of accepted salts.
const SALT_BYTES_MIN_MAX: (usize, usize) = (8, 64);
/// Begin of all hashes of argon2id: the algorithm and its only accepted version.
const ALGORITHM: &str = "$argon2id$v=19$";
/// Memory in KiB, passes and lanes of new hashes.
const PARAMETERS: [u32; 3] = [19_456, 2, 1];
/// The highest accepted parameters: 256 MiB. The rules of a user must not be able to stop a node.
const PARAMETERS_MAX: [u32; 3] = [262_144, 16, 16];

/// Settings with this salt and the parameters of new hashes.
pub fn settings(salt: [u8; SALT_BYTES]) -> String {
    let [memory, passes, lanes] = PARAMETERS;
    let salt = BASE64.encode(salt);
    format!("{ALGORITHM}m={memory},t={passes},p={lanes}${salt}")
}

/// The settings of a hash; `None` for SHA-256.
pub fn settings_of(hash: &str) -> Option<&str> {
    let (settings, _) = hash.rsplit_once('$')?;
    Some(settings)
}

/// Whether two settings differ at most in their salt.
pub fn has_same_parameters(one: &str, other: &str) -> bool {
    settings_of(one) == settings_of(other)
}

fn parse_settings(settings: &str) -> Option<(Params, Vec<u8>)> {
    let (parameters, salt) = settings.strip_prefix(ALGORITHM)?.split_once('$')?;
    let mut values = [0; 3];
    let mut parts = parameters.split(',');
    for ((name, most), value) in ["m=", "t=", "p="]
        .iter()
        .zip(PARAMETERS_MAX)
        .zip(&mut values)
    {
        *value = parts.next()?.strip_prefix(name)?.parse().ok()?;
        if *value > most {
            return None;
        }
    }
    let salt = BASE64.decode(salt).ok()?;
    let is_valid = (SALT_BYTES_MIN_MAX.0..=SALT_BYTES_MIN_MAX.1).contains(&salt.len());
    let [memory, passes, lanes] = values;
    let params = Params::new(memory, passes, lanes, Some(HASH_BYTES)).ok()?;
    (is_valid && parts.next().is_none()).then_some((params, salt))
}

/// The argon2id hash of a password, with its settings. Takes about 20 milliseconds. Empty if the settings are invalid,
/// or need more memory than usual and the process lacks it: that equals no hash.
pub fn hash(settings: &str, password: &[u8]) -> String {
    let Some((params, salt)) = parse_settings(settings) else {
        return String::new();
    };
    let [usual_kib, ..] = PARAMETERS;
    let kib = params.m_cost();
    if kib > usual_kib && !account::can_spare((kib as usize) << 10) {
        return String::new();
    }
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let mut hash = [0; HASH_BYTES];
    match argon2.hash_password_into(password, &salt, &mut hash) {
        Ok(()) => format!("{settings}${}", BASE64.encode(hash)),
        Err(_) => String::new(),
    }
}

/// The SHA-256 hash of a password.
pub fn sha256(password: &[u8]) -> String {
    base16ct::lower::encode_string(digest(&SHA256, password).as_ref())
}

/// Whether a text can be a hash.
pub fn is_hash(text: &str) -> bool {
    let is_digit = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    let is_sha256 = text.len() == SHA256_CHARS && text.bytes().all(is_digit);
    is_sha256
        || text.rsplit_once('$').is_some_and(|(settings, hash)| {
            let is_complete = BASE64
                .decode(hash)
                .is_ok_and(|hash| hash.len() == HASH_BYTES);
            is_complete && parse_settings(settings).is_some()
        })
}

/// Whether two hashes are equal. The time does not depend on where they differ.
pub fn is_equal(one: &str, other: &str) -> bool {
    let pairs = one.bytes().zip(other.bytes());
    one.len() == other.len() && pairs.fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By the reference implementation: `printf secret | argon2 saltsaltsaltsalt -id -t 2 -k 19456 -p 1 -e`.
    const SECRET: &str = "$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHRzYWx0c2FsdA$6G4RVhNf4sYzxbGJQzsImNwnF3BnniV+nogjylwdjiA";

    #[test]
    fn hashes_are_those_of_the_reference_implementation() {
        let settings = settings(*b"saltsaltsaltsalt");
        assert_eq!(hash(&settings, b"secret"), SECRET);
        assert!(is_hash(SECRET) && settings_of(SECRET) == Some(settings.as_str()));
        assert!(hash(&settings, b"other") != SECRET);
    }

    #[test]
    fn malformed_and_expensive_hashes_are_rejected() {
        assert!(is_hash(&sha256(b"x")) && settings_of(&sha256(b"x")).is_none());
        for (part, other) in [
            ("argon2id", "argon2i"),
            ("v=19", "v=16"),
            ("m=19456", "m=1000000"),
            ("m=19456", "m=1"),
            ("t=2", "t=0"),
            ("t=2", "t=17"),
            ("p=1", "p=1,x=1"),
            ("p=1", "p=a"),
            ("m=19456,", ""),
            ("c2FsdHNhbHRzYWx0c2FsdA", "c2Fs"),
            ("c2FsdHNhbHRzYWx0c2FsdA", "*"),
        ] {
            let malformed = SECRET.replace(part, other);
            assert!(malformed != SECRET && !is_hash(&malformed), "{malformed}");
        }
        assert!(!is_hash(&SECRET[..SECRET.len() - 2]) && !is_hash("") && !is_hash("$"));
    }
}
