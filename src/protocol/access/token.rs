//! Tokens (JWT, RFC 7519): credentials of a user that end by themselves and can have fewer rights.
//!
//! ```text
//!   {"alg":"EdDSA","kid":"2026-01"}                                              header
//!   {"iss":"login.example","aud":"marline","sub":"app","jti":"5f0c…",            issuer, audience, user, id
//!    "nbf":1767225600,"exp":1767229200,"scope":"read:app:* pubsub:news"}         validity, rights
//! ```
//!
//! `nbf` and `jti` are optional, and `scp` may replace `scope`. The token names a key (`kid`); algorithm and issuer are
//! those of the node's entry for that key, regardless of its claims. The file of `--token-keys` has one key a line, and
//! `#` begins a comment:
//!
//! ```text
//!   ID       ALGORITHM  ISSUER         KEY
//!   2026-01  EdDSA      login.example  MCowBQYDK2VwAyEA…      base64, as in the PEM file of a public or private key
//!   cron     HS256      cron.example   6d1f…                  at least 32 characters
//!   sso-1    RS256      sso.example    MIIBIjANBgkqhkiG…      or ES256: a public key, its PEM lines joined
//!   sso      JWKS       sso.example    jwks.json              a key set; each key has its own id
//! ```
//!
//! `user=CLAIM` after the key names another claim than `sub`; `scope=SCOPE` is a scope of tokens that have none.
//!
//! | scope | commands |
//! |---|---|
//! | `read:PATTERN` | those of the category `read` on keys that match |
//! | `write:PATTERN` | those of the category `write`, unless they return the old value |
//! | `readwrite:PATTERN` | both, and those that return the old value |
//! | `pubsub:PATTERN` | `PUBLISH`, `SUBSCRIBE`, … |
//! | `all` | all |
//!
//! A command needs the right of the user and of the token. Commands that concern all keys, such as `SCAN`,
//! `FLUSHALL` and `FUNCTION LOAD`, need `all`. Other scopes, such as `openid`, grant nothing.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::Value;

use crate::secrets::read_secrets;

use super::public_keys::{self, PublicKey};
use super::revoked::{LIFETIME_MAX, is_id};
use super::user::User;

/// Difference between the clocks of the issuer and the node that `nbf` and `iat` may have, in seconds.
const CLOCK_DIFFERENCE_MAX: u64 = 30;
/// Shortest secret of HS256.
const SECRET_CHARS_MIN: usize = 32;
/// Encodings of Ed25519 keys (RFC 8410) before the last 32 bytes.
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const PRIVATE_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Why a token with a valid signature is rejected after its `exp`.
pub const EXPIRED: &str = "it has expired";

/// A valid token.
#[derive(Debug)]
pub struct Token {
    /// The name of its user.
    pub user: String,
    /// Its id, by which it can be revoked.
    pub id: String,
    /// The id of its key.
    pub key: String,
    /// A hash of that key and its line.
    fingerprint: Vec<u8>,
    /// When it ends, in Unix seconds.
    pub expires: u64,
    /// A user with the rights of its scope.
    pub scope: User,
}

/// What a new token says.
#[derive(Debug, Clone)]
pub struct Grant<'g> {
    /// The name of the user.
    pub user: &'g str,
    /// See the module.
    pub scope: &'g str,
    /// The nodes that accept it: their `--token-audience`.
    pub audience: &'g str,
    /// A random id.
    pub id: &'g str,
    /// Begin and end in Unix seconds.
    pub valid: [u64; 2],
}

/// What a line demands of tokens, besides the signature.
#[derive(Debug, Clone)]
struct Policy {
    issuer: String,
    /// The claim with the name of the user.
    user_claim: String,
    /// The scopes of a token that has none.
    scopes: Vec<String>,
}

impl Policy {
    fn parse(issuer: &str, options: &[&str]) -> Result<Policy, &'static str> {
        let (mut user_claim, mut scopes) = (None, Vec::new());
        for option in options {
            match option.split_once('=') {
                Some(("user", claim)) if !claim.is_empty() && user_claim.is_none() => {
                    user_claim = Some(claim);
                }
                Some(("scope", scope)) if is_scope(scope) => scopes.push(scope.to_owned()),
                Some(("scope", _)) => return Err(INVALID_SCOPE),
                _ => return Err(MALFORMED_LINE),
            }
        }
        Ok(Policy {
            issuer: issuer.to_owned(),
            user_claim: user_claim.unwrap_or("sub").to_owned(),
            scopes,
        })
    }
}

struct TokenKey {
    algorithm: Algorithm,
    policy: Policy,
    fingerprint: Vec<u8>,
    verifying: DecodingKey,
    /// `None` for a public key.
    signing: Option<EncodingKey>,
}

/// Keys by id. Those with the same id differ in their issuer or their algorithm.
#[derive(Default)]
pub struct TokenKeys {
    keys: BTreeMap<String, Vec<TokenKey>>,
    /// The id of the first key in the file.
    first: String,
}

impl TokenKeys {
    /// Reads a file of keys.
    ///
    /// # Errors
    /// It cannot be read, other users can access it, or it is malformed. The reason quotes no key.
    pub fn read(path: &Path) -> Result<TokenKeys, String> {
        let shown = path.display();
        let directory = path.parent().unwrap_or(path);
        let keys = TokenKeys::parse_in(Some(directory), &read_secrets(path)?);
        keys.map_err(|reason| format!("{shown}: {reason}"))
    }

    /// Parses the content of a file without key sets.
    ///
    /// # Errors
    /// What is wrong with a line, with its number.
    pub fn parse(text: &str) -> Result<TokenKeys, String> {
        TokenKeys::parse_in(None, text)
    }

    /// `directory`: where the paths of key sets begin; `None`: no file is read.
    fn parse_in(directory: Option<&Path>, text: &str) -> Result<TokenKeys, String> {
        let mut all = TokenKeys::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let invalid = |reason: &str| format!("line {number}: {reason}");
            let words: Vec<&str> = line.split_whitespace().collect();
            let [id, algorithm, issuer, text, ref options @ ..] = words[..] else {
                return Err(invalid(MALFORMED_LINE));
            };
            let policy = Policy::parse(issuer, options).map_err(invalid)?;
            let public = |key: Option<PublicKey>| {
                let (algorithm, verifying) = key.ok_or(INVALID_PUBLIC_KEY)?;
                Ok((algorithm, verifying, None))
            };
            let key = match (algorithm, directory) {
                ("HS256", _) => secret_key(text),
                ("EdDSA", _) => ed25519_key(text),
                ("RS256", _) => public(public_keys::rsa(text)),
                ("ES256", _) => public(public_keys::p256(text)),
                ("JWKS", Some(directory)) => {
                    let set = public_keys::read_set(&directory.join(text));
                    for (id, numbers, key) in set.map_err(|reason| invalid(&reason))? {
                        all.add(&id, &policy, &numbers, public(Some(key)))
                            .map_err(invalid)?;
                    }
                    continue;
                }
                _ => Err("the algorithm must be EdDSA, ES256, HS256, RS256 or JWKS"),
            };
            all.add(id, &policy, text, key).map_err(invalid)?;
            if all.first.is_empty() {
                id.clone_into(&mut all.first);
            }
        }
        match all.keys.is_empty() {
            true => Err("the file contains no key".to_owned()),
            false => Ok(all),
        }
    }

    /// Adds a key, which was parsed from `text`.
    fn add(
        &mut self,
        id: &str,
        policy: &Policy,
        text: &str,
        key: ParsedKey,
    ) -> Result<(), &'static str> {
        let (algorithm, verifying, signing) = key?;
        let keys = self.keys.entry(id.to_owned()).or_default();
        if (keys.iter()).any(|it| it.algorithm == algorithm && it.policy.issuer == policy.issuer) {
            return Err("another key has the same id, algorithm and issuer");
        }
        let line = format!("{algorithm:?} {policy:?} {text}");
        keys.push(TokenKey {
            algorithm,
            policy: policy.clone(),
            fingerprint: digest(&SHA256, line.as_bytes()).as_ref().to_vec(),
            verifying,
            signing,
        });
        Ok(())
    }

    /// Whether a password is a token for these keys.
    pub fn is_token(&self, password: &[u8]) -> bool {
        // Base64 of `{"`. The header may also begin with white space (RFC 7515, section 5.1).
        let has_header = || {
            let header = str::from_utf8(password).ok().and_then(|it| part_of(it, 0));
            password.starts_with(b"eyJ") || header.is_some_and(|it| it["alg"].is_string())
        };
        !self.keys.is_empty()
            && password.iter().filter(|&&byte| byte == b'.').count() == 2
            && has_header()
    }

    /// Whether the key of a token is among these, unchanged.
    pub fn has_key_of(&self, token: &Token) -> bool {
        let mut keys = self.keys.get(&token.key).into_iter().flatten();
        keys.any(|key| key.fingerprint == token.fingerprint)
    }

    /// Checks a token. `now`: Unix seconds.
    ///
    /// # Errors
    /// Why it is rejected.
    pub fn verify(&self, token: &[u8], audience: &str, now: u64) -> Result<Token, &'static str> {
        let token = str::from_utf8(token).map_err(|_| "it is malformed")?;
        let header = part_of(token, 0).ok_or("it is malformed")?;
        // No extension is implemented (RFC 7515, section 4.1.11).
        if header.get("crit").is_some() {
            return Err("its header has an unknown critical parameter (crit)");
        }
        let id = header["kid"].as_str().unwrap_or_default().to_owned();
        // The claims only select the key. They are trusted after it has verified them.
        let unverified = part_of(token, 1).ok_or("it is malformed")?;
        let algorithm = header["alg"].as_str().and_then(|name| name.parse().ok());
        let keys = self.keys.get(&id).into_iter().flatten();
        let fit = |it: &&TokenKey| {
            (
                unverified["iss"] == it.policy.issuer,
                Some(it.algorithm) == algorithm,
            )
        };
        let key = keys.max_by_key(fit).ok_or("no key has its kid")?;
        let mut validation = Validation::new(key.algorithm);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&[&key.policy.issuer]);
        validation.set_audience(&[audience]);
        // Checked below, with the time of the node.
        (validation.validate_exp, validation.validate_nbf) = (false, false);
        let decoded = jsonwebtoken::decode::<Value>(token, &key.verifying, &validation);
        let claims = decoded.map_err(|error| reason(error.kind()))?.claims;
        let expires = check_times(&claims, now)?;
        let user = claims[&key.policy.user_claim].as_str();
        let user =
            user.ok_or("it names no user: sub is required, or the claim in user= of its key")?;
        let mut scopes = scopes_of(&claims);
        if claims.get("scope").or(claims.get("scp")).is_none() {
            scopes.extend(key.policy.scopes.iter().map(String::as_str));
        }
        Ok(Token {
            user: user.to_owned(),
            fingerprint: key.fingerprint.clone(),
            id: id_of(&claims, token).ok_or("jti must be a string")?,
            key: id,
            expires,
            scope: parse_scope(&scopes).ok_or(INVALID_SCOPE)?,
        })
    }

    /// Signs a token with the key of this id, or the first one.
    ///
    /// # Errors
    /// The key is unknown or public, or nodes would reject the token.
    pub fn sign(&self, key: Option<&str>, grant: &Grant<'_>) -> Result<String, String> {
        let id = key.unwrap_or(&self.first);
        let key = self
            .keys
            .get(id)
            .and_then(|keys| keys.first())
            .ok_or_else(|| format!("there is no key {id}"))?;
        let signing = key.signing.as_ref();
        let signing =
            signing.ok_or_else(|| format!("key {id} is public: tokens need a private key"))?;
        let [begin, end] = grant.valid;
        let mut claims = serde_json::json!({
            "iss": key.policy.issuer, "aud": grant.audience, "sub": grant.user, "jti": grant.id,
            "nbf": begin, "exp": end, "scope": grant.scope,
        });
        claims[&key.policy.user_claim] = grant.user.into();
        let header = Header {
            kid: Some(id.to_owned()),
            ..Header::new(key.algorithm)
        };
        let token = jsonwebtoken::encode(&header, &claims, signing);
        let token = token.map_err(|error| format!("cannot sign with key {id}: {error}"))?;
        let mut scopes = grant
            .scope
            .split(' ')
            .filter(|part| !part.is_empty())
            .peekable();
        if scopes.peek().is_none() || !scopes.all(is_scope) {
            return Err(INVALID_SCOPE.to_owned());
        }
        self.verify(token.as_bytes(), grant.audience, begin)?;
        Ok(token)
    }
}

const INVALID_SCOPE: &str = "scope must be read:PATTERN, write:PATTERN, readwrite:PATTERN, pubsub:PATTERN or all, or several of them";

const INVALID_PUBLIC_KEY: &str = "a key of RS256 (at least 2,048 bits) or ES256 is the lines between BEGIN PUBLIC KEY and END \
    PUBLIC KEY of a PEM file, joined";

const MALFORMED_LINE: &str = "expected 'ID ALGORITHM ISSUER KEY [user=CLAIM] [scope=SCOPE …]'";

fn is_scope(word: &str) -> bool {
    word == "all" || scope_rules(word).is_some()
}

/// The header of a token (0) or its claims (1).
fn part_of(token: &str, at: usize) -> Option<Value> {
    let json = URL_SAFE_NO_PAD.decode(token.split('.').nth(at)?).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Checks the validity of a token, and returns when it expires. It begins at the later of `nbf` and `iat`, or `now`.
fn check_times(claims: &Value, now: u64) -> Result<u64, &'static str> {
    let time = |name: &str| match &claims[name] {
        Value::Null => Ok(None),
        time => {
            let seconds = time.as_f64().ok_or("nbf and exp must be numbers")?;
            Ok::<_, &'static str>(Some(seconds as u64))
        }
    };
    let latest = now.saturating_add(CLOCK_DIFFERENCE_MAX);
    let issued = time("iat")
        .ok()
        .flatten()
        .filter(|&issued| issued <= latest);
    let begin = time("nbf")?.max(issued).unwrap_or(now);
    match time("exp")?.unwrap_or_default() {
        end if end <= now => Err(EXPIRED),
        _ if begin > latest => Err("it is not valid yet"),
        end if end.saturating_sub(begin) > LIFETIME_MAX => {
            Err("it is valid for more than 24 hours")
        }
        end => Ok(end),
    }
}

/// The id by which a token is revoked: `jti` if a rule can contain it, else its SHA-256. Without `jti` it is the
/// SHA-256 of header and claims. The signature is left out: a client can derive a second valid one of ES256.
fn id_of(claims: &Value, token: &str) -> Option<String> {
    let text = match &claims["jti"] {
        Value::String(id) if is_id(id) => return Some(id.clone()),
        Value::String(id) => id.as_str(),
        Value::Null => token.rsplit_once('.')?.0,
        _ => return None,
    };
    let hash = digest(&SHA256, text.as_bytes());
    Some(base16ct::lower::encode_string(hash.as_ref()))
}

/// The scopes in `scope` or `scp`, which is a text with blanks or an array.
fn scopes_of(claims: &Value) -> Vec<&str> {
    let claim = claims.get("scope").unwrap_or(&claims["scp"]);
    let items = claim
        .as_array()
        .map_or(std::slice::from_ref(claim), Vec::as_slice);
    let words = items
        .iter()
        .filter_map(Value::as_str)
        .flat_map(|text| text.split(' '));
    words.filter(|word| !word.is_empty()).collect()
}

type ParsedKey = Result<(Algorithm, DecodingKey, Option<EncodingKey>), &'static str>;

fn secret_key(text: &str) -> ParsedKey {
    if text.chars().count() < SECRET_CHARS_MIN {
        return Err(
            "a key of HS256 has at least 32 characters; create one with: openssl rand -hex 32",
        );
    }
    let secret = text.as_bytes();
    let (verifying, signing) = (
        DecodingKey::from_secret(secret),
        EncodingKey::from_secret(secret),
    );
    Ok((Algorithm::HS256, verifying, Some(signing)))
}

fn ed25519_key(text: &str) -> ParsedKey {
    let bytes = BASE64.decode(text).unwrap_or_default();
    if let Some(public) = bytes
        .strip_prefix(PUBLIC_PREFIX)
        .filter(|key| key.len() == 32)
    {
        return Ok((Algorithm::EdDSA, DecodingKey::from_ed_der(public), None));
    }
    let seed = bytes.strip_prefix(PRIVATE_PREFIX);
    let pair = seed.and_then(|seed| Ed25519KeyPair::from_seed_unchecked(seed).ok());
    let pair = pair.ok_or(
        "a key of EdDSA is the second line of a PEM file that openssl genpkey -algorithm ed25519 or openssl pkey \
         -pubout has created",
    )?;
    let verifying = DecodingKey::from_ed_der(pair.public_key().as_ref());
    Ok((
        Algorithm::EdDSA,
        verifying,
        Some(EncodingKey::from_ed_der(&bytes)),
    ))
}

fn reason(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::InvalidAlgorithm => "its algorithm is not that of the key",
        ErrorKind::InvalidSignature => "its signature is invalid",
        ErrorKind::InvalidIssuer => "iss is not the issuer of the key",
        ErrorKind::InvalidAudience => "aud is not the token-audience of the node",
        ErrorKind::MissingRequiredClaim(_) => "exp, iss and aud are required",
        _ => "it is malformed",
    }
}

/// The categories, the prefix of the pattern rule and the pattern of a scope; `None` for a foreign scope.
fn scope_rules(scope: &str) -> Option<(&'static str, &'static str, &str)> {
    let (action, pattern) = scope.split_once(':')?;
    let (categories, prefix) = match action {
        "read" => ("+@read", "%R~"),
        "write" => ("+@write", "%W~"),
        "readwrite" => ("+@read +@write", "~"),
        "pubsub" => ("+@pubsub", "&"),
        _ => return None,
    };
    (!pattern.is_empty()).then_some((categories, prefix, pattern))
}

/// A user with the permissions of these scopes; `None` if there are none.
fn parse_scope(scopes: &[&str]) -> Option<User> {
    if scopes.contains(&"all") {
        return User::parse("token", "on ~* &* +@all").ok();
    }
    let (mut categories, mut patterns) = (String::new(), String::new());
    for (category, prefix, pattern) in scopes.iter().copied().filter_map(scope_rules) {
        categories += &format!(" {category}");
        patterns += &format!(" {prefix}{pattern}");
    }
    // Without commands that return or change keys whatever the patterns are.
    let exceptions = "-@dangerous -@admin -scan -randomkey -dbsize -cluster -pubsub -function -ft._list -ft._definitions";
    let rules = format!("on{patterns}{categories} +@connection +@transaction {exceptions}");
    User::parse("token", &rules)
        .ok()
        .filter(|_| !scopes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "a-secret-with-more-than-32-characters";
    const PRIVATE: &str = "MC4CAQAwBQYDK2VwBCIEIKhh3f1IVM5fWLNGrSLXvGSdkxujVYXnB4otxtVGtu+o";
    const PUBLIC: &str = "MCowBQYDK2VwAyEAe/7sKyzmJnzuPcYNctus8kNVZh2mLoAnm/aZMePE2ZM=";
    const NOW: u64 = 1_800_000_000;

    fn keys(lines: &[String]) -> TokenKeys {
        TokenKeys::parse(&lines.join("\n")).unwrap()
    }

    fn node_keys() -> TokenKeys {
        keys(&[
            format!("secret HS256 issuer {SECRET}"),
            format!("public EdDSA login {PUBLIC}"),
        ])
    }

    fn claims() -> Value {
        serde_json::json!({
            "iss": "issuer", "aud": "marline", "sub": "app", "jti": "id-1", "nbf": NOW - 10, "exp": NOW + 60,
            "scope": "read:app:*",
        })
    }

    fn sign(header: &Header, claims: &Value, key: &[u8]) -> String {
        jsonwebtoken::encode(header, claims, &EncodingKey::from_secret(key)).unwrap()
    }

    fn header(kid: &str) -> Header {
        Header {
            kid: Some(kid.to_owned()),
            ..Header::new(Algorithm::HS256)
        }
    }

    fn verify(token: &str) -> Result<Token, &'static str> {
        node_keys().verify(token.as_bytes(), "marline", NOW)
    }

    #[test]
    fn a_token_is_valid_if_every_claim_is() {
        let with = |name: &str, value: Value| {
            let mut claims = claims();
            claims[name] = value;
            verify(&sign(&header("secret"), &claims, SECRET.as_bytes()))
        };
        let token = with("iss", "issuer".into()).unwrap();
        assert_eq!((token.user.as_str(), token.id.as_str()), ("app", "id-1"));
        assert_eq!((token.key.as_str(), token.expires), ("secret", NOW + 60));
        assert!(
            with("nbf", (NOW + 30).into()).is_ok(),
            "a clock that is ahead"
        );
        assert!(with("exp", (NOW - 10 + LIFETIME_MAX).into()).is_ok());
        assert!(with("aud", serde_json::json!(["other", "marline"])).is_ok());
        for (name, value) in [
            ("exp", Value::from(NOW)),
            ("exp", (NOW - 9 + LIFETIME_MAX).into()),
            ("exp", u64::MAX.into()),
            ("exp", "tomorrow".into()),
            ("nbf", (NOW + 31).into()),
            ("nbf", 0.into()),
            ("iss", "login".into()),
            ("aud", "other".into()),
            ("nbf", "today".into()),
            ("jti", 1.into()),
            ("scope", "".into()),
        ] {
            assert!(with(name, value.clone()).is_err(), "{name}: {value}");
        }
        for name in ["exp", "iss", "aud", "sub", "scope"] {
            let mut claims = claims();
            claims.as_object_mut().unwrap().remove(name);
            let token = sign(&header("secret"), &claims, SECRET.as_bytes());
            assert!(verify(&token).is_err(), "without {name}");
        }
    }

    #[test]
    fn only_the_key_entry_decides_how_a_signature_is_checked() {
        let valid = sign(&header("secret"), &claims(), SECRET.as_bytes());
        assert!(verify(&valid).is_ok());
        let [head, body, signature] = valid.split('.').collect::<Vec<_>>()[..] else {
            panic!("{valid}");
        };
        let encode = |text: &str| URL_SAFE_NO_PAD.encode(text);
        for token in [
            // No signature, and none that is checked.
            format!("{}.{body}.", encode(r#"{"alg":"none","kid":"secret"}"#)),
            format!(
                "{}.{body}.{signature}",
                encode(r#"{"alg":"none","kid":"secret"}"#)
            ),
            format!("{head}.{body}."),
            format!("{head}.{body}.{}", signature.replace(|c| c != 'A', "A")),
            format!(
                "{head}.{}.{signature}",
                encode(&claims().to_string().replace("app", "admin"))
            ),
            // Another key, an unknown key, no key.
            sign(
                &header("secret"),
                &claims(),
                b"another secret with more than 32 characters",
            ),
            sign(&header("other"), &claims(), SECRET.as_bytes()),
            sign(&Header::new(Algorithm::HS256), &claims(), SECRET.as_bytes()),
            // The public key as a secret.
            sign(&header("public"), &claims(), PUBLIC.as_bytes()),
            sign(
                &header("public"),
                &claims(),
                &BASE64.decode(PUBLIC).unwrap()[12..],
            ),
            // Another algorithm with the same secret.
            sign(
                &Header {
                    alg: Algorithm::HS512,
                    ..header("secret")
                },
                &claims(),
                SECRET.as_bytes(),
            ),
            String::new(),
            "..".to_owned(),
        ] {
            assert!(verify(&token).is_err(), "{token}");
        }
    }

    #[test]
    fn tokens_are_signed_with_private_keys_and_checked_with_public_ones() {
        let issuer = keys(&[format!("public EdDSA login {PRIVATE}")]);
        let grant = Grant {
            user: "app",
            scope: "all",
            audience: "marline",
            id: "1",
            valid: [NOW, NOW + 60],
        };
        let token = issuer.sign(None, &grant).unwrap();
        assert_eq!(verify(&token).unwrap().key, "public");
        assert!(node_keys().is_token(token.as_bytes()) && !node_keys().is_token(b"eyJ"));
        assert!(!TokenKeys::default().is_token(token.as_bytes()));
        assert!(
            node_keys()
                .sign(Some("public"), &grant)
                .unwrap_err()
                .contains("private key")
        );
        let long = Grant {
            valid: [NOW, NOW + LIFETIME_MAX + 1],
            ..grant
        };
        for scope in ["", "read:a everything", "admin:*", "read:"] {
            let error = issuer.sign(None, &Grant { scope, ..grant });
            assert_eq!(error.unwrap_err(), INVALID_SCOPE, "{scope}");
        }
        assert!(issuer.sign(None, &long).unwrap_err().contains("24 hours"));
    }

    #[test]
    fn malformed_keys_are_rejected_and_never_quoted() {
        for text in [
            "",
            "# only a comment",
            "a HS256 issuer hunter2",
            "a HS256 hunter2hunter2hunter2hunter2hunter2hunter2",
            "a none issuer hunter2hunter2hunter2hunter2hunter2hunter2",
            "a EdDSA issuer hunter2hunter2hunter2hunter2hunter2hunter2",
            "a EdDSA issuer MCowBQYDK2VwAyEAe/7s",
        ] {
            let reason = TokenKeys::parse(text).err().unwrap();
            assert!(!reason.contains("hunter2"), "{reason}");
        }
        let twice = format!("a EdDSA issuer {PUBLIC}\na EdDSA issuer {PUBLIC}");
        assert!(TokenKeys::parse(&twice).is_err());
    }
}
