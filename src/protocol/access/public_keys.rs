//! Public keys of identity providers: RSA and P-256 in the encoding of PEM files, and key sets (JWKS, RFC 7517).
//!
//! Deliberately absent: fetching a key set. A node connects to no other host than the nodes of its cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;
/// The algorithm identifiers of RSA (RFC 3279) and of P-256 (RFC 5480).
const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
const P256: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// Lengths of the modulus that can be verified: 2,048 to 8,192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
/// Length of a coordinate of P-256, and of a key of Ed25519.
const COORDINATE_BYTES: usize = 32;
/// The first byte of a point with both coordinates.
const UNCOMPRESSED: u8 = 4;

/// A key and the only algorithm that it verifies.
pub(super) type PublicKey = (Algorithm, DecodingKey);

/// Parses the base64 of a public RSA key.
pub(super) fn rsa(text: &str) -> Option<PublicKey> {
    let key = subject_key(text, RSA)?;
    let (modulus, rest) = element(INTEGER, element(SEQUENCE, &key)?.0)?;
    rsa_of(modulus, element(INTEGER, rest)?.0)
}

/// Parses the base64 of a public key on P-256.
pub(super) fn p256(text: &str) -> Option<PublicKey> {
    p256_of(&subject_key(text, P256)?)
}

/// The key in a `SubjectPublicKeyInfo` (RFC 5280) of this algorithm.
fn subject_key(text: &str, algorithm: &[u8]) -> Option<Vec<u8>> {
    let bytes = STANDARD.decode(text).ok()?;
    let (found, rest) = element(SEQUENCE, element(SEQUENCE, &bytes)?.0)?;
    let key = element(BIT_STRING, rest)?.0.strip_prefix(&[0])?;
    (found == algorithm).then(|| key.to_vec())
}

/// The content of the first element and what follows it, if the element has this tag.
///
/// Files of token keys may have lengths with needless digits, which the crate `der` rejects.
fn element(tag: u8, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    match first {
        0..=0x7f => rest.split_at_checked(usize::from(first)),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let digits = digits.iter().map(|&it| usize::from(it));
            rest.split_at_checked(digits.fold(0, |all, it| all << 8 | it))
        }
        _ => None,
    }
}

fn rsa_of(modulus: &[u8], exponent: &[u8]) -> Option<PublicKey> {
    let [modulus, exponent] = [modulus, exponent].map(|it| it.strip_prefix(&[0]).unwrap_or(it));
    let key = DecodingKey::from_rsa_raw_components(modulus, exponent);
    MODULUS_BYTES
        .contains(&modulus.len())
        .then_some((Algorithm::RS256, key))
}

fn p256_of(point: &[u8]) -> Option<PublicKey> {
    let is_valid = point.len() == 1 + 2 * COORDINATE_BYTES && point[0] == UNCOMPRESSED;
    is_valid.then(|| (Algorithm::ES256, DecodingKey::from_ec_der(point)))
}

/// Reads the keys of a set that verify signatures of RS256, ES256 or EdDSA, each with its id and its numbers as text.
/// Others are skipped (RFC 7517, section 5).
///
/// # Errors
/// The file cannot be read, every user can change it, or it has no such key. The text begins with the path.
pub(super) fn read_set(path: &Path) -> Result<Vec<(String, String, PublicKey)>, String> {
    let shown = path.display();
    let unreadable = |error| format!("{shown}: {error}");
    if std::fs::metadata(path).map_err(unreadable)?.mode() & 0o002 != 0 {
        return Err(format!(
            "{shown}: every user can change it; run: chmod o-w {shown}"
        ));
    }
    let set: Value = serde_json::from_slice(&crate::text::read_bytes(path)?)
        .map_err(|error| format!("{shown}: {error}"))?;
    let keys = set["keys"].as_array().into_iter().flatten();
    let keys = keys.filter_map(|key| {
        let numbers = ["n", "e", "x", "y"]
            .map(|name| key[name].to_string())
            .concat();
        Some((key["kid"].as_str()?.to_owned(), numbers, web_key(key)?))
    });
    let keys: Vec<_> = keys.collect();
    match keys.is_empty() {
        true => Err(format!(
            "{shown} has no signing key with a kid for RS256, ES256 or EdDSA"
        )),
        false => Ok(keys),
    }
}

/// The key in one element of a set, if it verifies signatures.
///
/// The module `jwk` of `jsonwebtoken` would reject files that are valid here. It fails on a whole set for one key with
/// an unknown curve or algorithm, on a key for a malformed field that is not used, and on base64 with padding.
fn web_key(key: &Value) -> Option<PublicKey> {
    let bytes = |name: &str| {
        URL_SAFE_NO_PAD
            .decode(key[name].as_str()?.trim_end_matches('='))
            .ok()
    };
    let (name, found) = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => ("RS256", rsa_of(&bytes("n")?, &bytes("e")?)?),
        ("EC", Some("P-256")) => {
            let point = [vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat();
            ("ES256", p256_of(&point)?)
        }
        ("OKP", Some("Ed25519")) => {
            let point = bytes("x").filter(|point| point.len() == COORDINATE_BYTES)?;
            (
                "EdDSA",
                (Algorithm::EdDSA, DecodingKey::from_ed_der(&point)),
            )
        }
        _ => return None,
    };
    let allows = |field: &str, value: &str| key[field].is_null() || key[field] == value;
    let operations = key["key_ops"].as_array();
    let verifies = operations.is_none_or(|all| all.iter().any(|it| it == "verify"));
    (verifies && allows("use", "sig") && allows("alg", name)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_have_trailing_bytes_and_a_padded_length() {
        let is_read = |length: &[u8], end: &[u8]| {
            let point = [&[BIT_STRING, 66, 0, UNCOMPRESSED][..], &[7; 63]].concat();
            let key = [&[SEQUENCE], length, &[SEQUENCE, 19], P256, &point, end].concat();
            p256(&STANDARD.encode(key)).is_some()
        };
        assert!(is_read(&[89], &[7]));
        assert!(is_read(&[89], b"\x07\n"));
        assert!(is_read(&[0x81, 89], &[7]));
        assert!(!is_read(&[89], &[]));
    }
}
