//! The cluster secret: how two nodes prove to each other that they belong to the same cluster.
//!
//! ```text
//!   initiator                                        responder
//!   REPL HELLO … nonce                      ──────▶
//!                                           ◀──────  +… nonce
//!   REPL PROVE HMAC(secret, 1 transcript)   ──────▶
//!                                           ◀──────  +HMAC(secret, 2 transcript)
//! ```
//!
//! The transcript consists of everything that both have sent before: versions, cluster, names, addresses, and a random
//! nonce of each side. So a proof is valid for these two nodes and this connection only, and whoever changes a word on
//! the way, such as the version, makes it invalid. The number of the role keeps a proof from being sent back to its
//! author. The initiator proves first: a stranger that connects to a node gets no proof to guess secrets from.
//!
//! If the connection is encrypted, the transcript begins with a value that only its two ends know (RFC 9266). So an
//! attacker cannot relay a proof from one connection to another.
//!
//! The file has one secret a line. The first one is used for proofs, all are accepted, so that a secret can be replaced
//! on one node after the other. The responder uses the secret that the initiator has used.
//!
//! A cluster without such a file has the *members' secret*. It is derived from the hash seed, which every member has
//! stored since it has joined, and which no client sees.
//!
//! Sources: RFC 2104 (HMAC), ISO/IEC 9798-4 (mutual authentication with a keyed check function).

use std::fmt;
use std::path::Path;

use ring::hmac::{self, HMAC_SHA256, Key};

use crate::disk::encryption::Entropy;
use crate::secrets::read_secrets;
use crate::store::HashSeed;

/// Shortest secret. Whoever has seen a handshake can try secrets without the nodes, so they must not be guessable.
const SECRET_CHARS_MIN: usize = 32;
/// Bytes of a nonce.
const NONCE_BYTES: usize = 32;

/// The side of a node in a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It has opened the connection.
    Initiator = 1,
    /// It has accepted the connection.
    Responder = 2,
}

/// What both nodes have sent before their proofs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Transcript(Vec<u8>);

impl Transcript {
    /// The transcript of a new connection. `binding` identifies it if it is encrypted.
    pub fn new(binding: Option<[u8; 32]>) -> Transcript {
        let mut transcript = Transcript::default();
        transcript.add(binding.iter().map(<[u8; 32]>::as_slice));
        transcript
    }

    /// Adds the fields of a message.
    pub fn add<'f>(&mut self, fields: impl Iterator<Item = &'f [u8]>) {
        for field in fields {
            self.0.extend((field.len() as u64).to_be_bytes());
            self.0.extend(field);
        }
    }
}

/// The secrets that a node accepts. Never empty.
#[derive(Clone)]
pub struct ClusterSecrets {
    keys: Vec<Key>,
    source: SecretSource,
}

/// Where secrets come from, and what their nonces are made of.
#[derive(Clone)]
enum SecretSource {
    /// `--cluster-secret-file`, with a source of unpredictable bytes.
    File(fn() -> Entropy),
    /// The hash seed, with a text that no earlier handshake has had.
    Members(String),
}

impl fmt::Debug for ClusterSecrets {
    /// Prints their number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecrets({})", self.keys.len())
    }
}

impl ClusterSecrets {
    /// Reads the file of `--cluster-secret-file`. `entropy` is the source of nonces, which must be unpredictable.
    ///
    /// # Errors
    /// The file cannot be read, other users can access it, or it contains no valid secret.
    pub fn read(path: &Path, entropy: fn() -> Entropy) -> Result<ClusterSecrets, String> {
        let shown = path.display();
        let text = read_secrets(path)?;
        ClusterSecrets::parse(&text, entropy).map_err(|reason| format!("{shown}: {reason}"))
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// There is no secret, or one is too short. The reason never quotes it.
    pub fn parse(text: &str, entropy: fn() -> Entropy) -> Result<ClusterSecrets, String> {
        let create = "create a secret with: openssl rand -hex 32";
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let secret = line.trim();
            let chars = secret.chars().count();
            if (1..SECRET_CHARS_MIN).contains(&chars) {
                return Err(format!(
                    "line {number}: a cluster secret has at least {SECRET_CHARS_MIN} characters, not {chars}; {create}"
                ));
            }
            if chars > 0 {
                keys.push(Key::new(HMAC_SHA256, secret.as_bytes()));
            }
        }
        match keys.is_empty() {
            true => Err(format!("the file contains no cluster secret; {create}")),
            false => Ok(ClusterSecrets {
                keys,
                source: SecretSource::File(entropy),
            }),
        }
    }

    /// The members' secret of the cluster with this seed, for one handshake. `occasion` makes its nonce new.
    pub fn of_members(seed: HashSeed, occasion: String) -> ClusterSecrets {
        let secret = format!("marline members {seed}");
        ClusterSecrets {
            keys: vec![Key::new(HMAC_SHA256, secret.as_bytes())],
            source: SecretSource::Members(occasion),
        }
    }

    /// Whether this is the members' secret, and not that of a file.
    pub fn is_of_members(&self) -> bool {
        matches!(self.source, SecretSource::Members(_))
    }

    /// Unpredictable text for one handshake.
    pub fn nonce(&self) -> String {
        let mut bytes = [0; NONCE_BYTES];
        match &self.source {
            SecretSource::File(entropy) => entropy()(&mut bytes),
            SecretSource::Members(occasion) => {
                // The message of a proof begins with its role instead.
                let message = format!("nonce {occasion}");
                bytes.copy_from_slice(hmac::sign(&self.keys[0], message.as_bytes()).as_ref());
            }
        }
        base16ct::lower::encode_string(&bytes)
    }

    /// Proves, as the initiator, that this node knows the first secret.
    pub fn prove(&self, transcript: &Transcript) -> String {
        sign(&self.keys[0], Role::Initiator, transcript)
    }

    /// Checks a proof of the initiator. Returns the responder's, with the same secret, or `None` if the proof is
    /// invalid.
    pub fn answer(&self, transcript: &Transcript, proof: &[u8]) -> Option<String> {
        let key = self.key_of(Role::Initiator, transcript, proof)?;
        Some(sign(key, Role::Responder, transcript))
    }

    /// Whether a proof of a node in this role is valid.
    pub fn accepts(&self, role: Role, transcript: &Transcript, proof: &[u8]) -> bool {
        self.key_of(role, transcript, proof).is_some()
    }

    fn key_of(&self, role: Role, transcript: &Transcript, proof: &[u8]) -> Option<&Key> {
        let proof = base16ct::mixed::decode_vec(proof).ok()?;
        let message = message(role, transcript);
        // Compares in constant time.
        let is_valid = |key: &&Key| hmac::verify(key, &message, &proof).is_ok();
        self.keys.iter().find(is_valid)
    }
}

fn message(role: Role, transcript: &Transcript) -> Vec<u8> {
    let mut message = vec![role as u8];
    message.extend(&transcript.0);
    message
}

fn sign(key: &Key, role: Role, transcript: &Transcript) -> String {
    base16ct::lower::encode_string(hmac::sign(key, &message(role, transcript)).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "an old secret with more than 32 characters";
    const NEW: &str = "a new secret with more than 32 characters";

    fn secrets(lines: &[&str]) -> ClusterSecrets {
        ClusterSecrets::parse(&lines.join("\n"), || Box::new(|bytes| bytes.fill(7))).unwrap()
    }

    fn transcript(fields: &[&str]) -> Transcript {
        let mut transcript = Transcript::default();
        transcript.add(fields.iter().map(|field| field.as_bytes()));
        transcript
    }

    #[test]
    fn two_nodes_with_a_common_secret_accept_each_other() {
        let connection = transcript(&["7", "node-a", "nonce-a", "7", "node-b", "nonce-b"]);
        for (initiator, responder, is_accepted) in [
            (&[OLD][..], &[OLD][..], true),
            (&[OLD], &[OLD, NEW], true),
            (&[OLD, NEW], &[NEW, OLD], true),
            (&[NEW, OLD], &[OLD, NEW], true),
            (&[NEW], &[NEW, OLD], true),
            (&[NEW], &[OLD], false),
            (&[NEW, OLD], &[OLD], false),
        ] {
            let (initiator, responder) = (secrets(initiator), secrets(responder));
            let answer = responder.answer(&connection, initiator.prove(&connection).as_bytes());
            assert_eq!(answer.is_some(), is_accepted);
            if let Some(answer) = answer {
                assert!(initiator.accepts(Role::Responder, &connection, answer.as_bytes()));
            }
        }
    }

    #[test]
    fn a_proof_is_valid_in_one_role_and_for_one_connection_only() {
        let secrets = secrets(&[OLD]);
        let fields = ["7", "node-a", "nonce-a", "7", "node-b", "nonce-b"];
        let connection = transcript(&fields);
        let proof = secrets.prove(&connection);
        assert!(secrets.accepts(Role::Initiator, &connection, proof.as_bytes()));
        // Reflection.
        assert!(!secrets.accepts(Role::Responder, &connection, proof.as_bytes()));
        // Another version, name or nonce; also if only the borders of the fields differ.
        for changed in 0..fields.len() {
            let mut others = fields;
            others[changed] = "8";
            assert_eq!(secrets.answer(&transcript(&others), proof.as_bytes()), None);
        }
        let shifted = ["7n", "ode-a", "nonce-a", "7", "node-b", "nonce-b"];
        assert_eq!(
            secrets.answer(&transcript(&shifted), proof.as_bytes()),
            None
        );
        // Truncated, extended or malformed.
        for length in 0..proof.len() {
            assert_eq!(
                secrets.answer(&connection, &proof.as_bytes()[..length]),
                None
            );
        }
        for wrong in [
            format!("{proof}00"),
            proof.replace(|_| true, "+"),
            "é".repeat(32),
        ] {
            assert_eq!(secrets.answer(&connection, wrong.as_bytes()), None);
        }
    }

    #[test]
    fn a_proof_for_one_encrypted_connection_is_invalid_on_another() {
        let secrets = secrets(&[OLD]);
        let proof = secrets.prove(&Transcript::new(Some([1; 32])));
        let is_valid = |binding| {
            let transcript = Transcript::new(binding);
            secrets.accepts(Role::Initiator, &transcript, proof.as_bytes())
        };
        assert_eq!(
            [Some([1; 32]), Some([2; 32]), None].map(is_valid),
            [true, false, false]
        );
    }

    #[test]
    fn files_without_a_valid_secret_are_rejected_and_never_quoted() {
        let reason = |text: &str| {
            let parsed = ClusterSecrets::parse(text, || Box::new(|_| {}));
            parsed.unwrap_err()
        };
        assert!(reason("\n \n").starts_with("the file contains no cluster secret"));
        let short = reason(&format!("{OLD}\n\nhunter2\n"));
        assert!(short.starts_with("line 3: a cluster secret has at least 32 characters, not 7"));
        assert!(!short.contains("hunter2"));
        assert_eq!(format!("{:?}", secrets(&[OLD, NEW])), "ClusterSecrets(2)");
    }
}
