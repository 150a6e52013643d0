//! Encryption at rest: AES-256-GCM with a separate key for every file, derived from the keys of a keyring.
//!
//! ```text
//!   keyring file   text, one key per line; the last one is active
//!   file key     = HKDF-SHA256(salt = the file's random salt, secret = key of the keyring, info = "marline file")
//!   ciphertext   = AES-256-GCM(file key, nonce = number of the record or block, context as additional data)
//! ```
//!
//! A nonce is never used twice with one key: every file has a fresh random salt, its records or blocks are numbered,
//! and a process never appends to a file of an earlier process (after a restart the log continues in a new segment).
//! Sources: RFC 5869 (HKDF), NIST SP 800-38D (GCM, its limits on nonces).
//!
//! In the keyring file ids ascend. The CRC32C covers the line up to the last space:
//!
//! ```text
//!   # Marline encryption keys. …
//!   1 2026-11-23T20:10:00Z <64 hex digits> <CRC32C, 8 hex digits>
//!   2 2027-01-02T03:04:05Z <64 hex digits> <CRC32C, 8 hex digits>      the active key: it encrypts new files
//! ```
//!
//! Comments, blank lines and the kind of white space have no meaning: administrators edit the file, and paste it from
//! password managers. This is format 1; a later one has the line `format NUMBER` before its keys.
//!
//! The checksum distinguishes a corrupted line, which can be repaired from a copy of the keyring, from a wrong key.
//! The file is replaced atomically ([`publish`]). No message contains a key, neither an error nor `Debug` output.
//!
//! Deliberately absent: removing keys (an administrator deletes a line when no file needs its key any more), keys in a
//! vault or a TPM, and passphrases. Secrets that were read are overwritten when they are dropped; the active key stays
//! in memory as long as the node runs.

use std::fmt;
use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

use super::header::SALT_BYTES;
use super::publish::{clear, publish, temporary};
use super::{Damage, Disk};
use crate::{date, text};

/// Bytes that encryption adds to a plaintext: the authentication tag.
pub const TAG_BYTES: usize = 16;
/// Bytes of a key.
pub const KEY_BYTES: usize = 32;

/// The latest format of keyring files.
pub const KEYRING_VERSION: u16 = 1;

/// The first line of a keyring file. Never reword it: release 1480b58 rejects a file with any other.
const KEYRING_TITLE: &str = "# Marline encryption keys. This file is enough to decrypt the data. Keep a copy, but not beside the data.\n";
const KEYRING_BYTES_MAX: usize = 1 << 20;

/// A source of random bytes: the kernel, or the seed of a simulation.
pub type Entropy = Box<dyn FnMut(&mut [u8]) + Send>;

/// Finds the secret of a key by its id.
pub type KeyLookup<'k> = &'k dyn Fn(u32) -> Option<[u8; KEY_BYTES]>;

/// Encrypts and decrypts the records or blocks of one file.
pub struct Cipher {
    key: LessSafeKey,
}

impl Cipher {
    /// The cipher of the file with this salt, for a key of the keyring.
    pub fn new(secret: &[u8; KEY_BYTES], salt: &[u8; SALT_BYTES]) -> Cipher {
        let derived = Salt::new(HKDF_SHA256, salt).extract(secret);
        let key = derived
            .expand(&[b"marline file"], &AES_256_GCM)
            .map(UnboundKey::from)
            .expect("HKDF supports keys of this length");
        Cipher {
            key: LessSafeKey::new(key),
        }
    }

    /// Encrypts `data` in place and appends the tag. `number` must be unique in the file. `context` is authenticated
    /// but not encrypted.
    pub fn encrypt(&self, number: u64, context: &[u8], data: &mut Vec<u8>) {
        self.encrypt_from(0, number, context, data);
    }

    /// The same for the bytes from `start` on.
    pub fn encrypt_from(&self, start: usize, number: u64, context: &[u8], data: &mut Vec<u8>) {
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(number), Aad::from(context), &mut data[start..])
            .expect("records and blocks are far below GCM's limit of 64 GiB");
        data.extend_from_slice(tag.as_ref());
    }

    /// Decrypts `data` in place and returns the plaintext; `None` if `data` was not encrypted with this key, number and
    /// context.
    pub fn decrypt<'d>(
        &self,
        number: u64,
        context: &[u8],
        data: &'d mut [u8],
    ) -> Option<&'d mut [u8]> {
        self.key
            .open_in_place(nonce(number), Aad::from(context), data)
            .ok()
    }
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// One key of a keyring.
#[derive(Clone)]
struct Key {
    id: u32,
    created_ms: u64,
    secret: Zeroizing<[u8; KEY_BYTES]>,
}

/// The encryption keys of a node. Never empty; ids ascend; the last key is active.
#[derive(Clone)]
pub struct Keyring {
    keys: Vec<Key>,
}

impl fmt::Debug for Keyring {
    /// Prints the ids, not the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<u32> = self.keys.iter().map(|key| key.id).collect();
        f.debug_struct("Keyring").field("ids", &ids).finish()
    }
}

impl Keyring {
    /// Reads a keyring file.
    ///
    /// # Errors
    /// The file cannot be read, or one of its lines is invalid. The reason contains the line number, from 1.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Keyring, Damage> {
        let mut bytes = Zeroizing::new(vec![0; KEYRING_BYTES_MAX + 1]);
        let length = disk
            .read(name, 0, &mut bytes)
            .map_err(|error| Damage::unreadable(name, 0, &error))?;
        let damage = |at: usize, reason: &str| Damage::new(name, at as u64, reason);
        if length > KEYRING_BYTES_MAX {
            return Err(damage(0, "too long for a keyring file"));
        }
        let bytes = Zeroizing::new(text::normalize(&bytes[..length]));
        let text = std::str::from_utf8(&bytes)
            .map_err(|error| damage(error.valid_up_to(), "not valid UTF-8"))?;
        let (mut keys, mut at): (Vec<Key>, usize) = (Vec::new(), 0);
        for (index, line) in text.split_inclusive('\n').enumerate() {
            let invalid = |reason: &str| damage(at, &format!("line {}: {reason}", index + 1));
            let fields: Vec<&str> = line.split_whitespace().collect();
            match fields[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {
                    // One flipped bit can turn a key into a comment, and the next rotation would drop it.
                    let is_key =
                        |word: &&str| word.len() == 2 * KEY_BYTES && decode_hex(word).is_some();
                    if fields.iter().any(is_key) {
                        return Err(invalid(
                            "a comment contains a key: give the key a line of its own, or delete it",
                        ));
                    }
                }
                ["format", version] => match version.parse() {
                    Ok(..=KEYRING_VERSION) => {}
                    Ok(version) => return Err(Damage::newer(name, version, KEYRING_VERSION)),
                    Err(_) => return Err(invalid("the format is not a number")),
                },
                _ if index == 0 && fields.len() != 4 => {
                    return Err(damage(0, "not a keyring file"));
                }
                _ => {
                    let previous = keys.last().map_or(0, |key| key.id);
                    keys.push(Key::parse(&fields, previous).map_err(invalid)?);
                }
            }
            at += line.len();
        }
        match keys.is_empty() {
            true => Err(damage(at, "the keyring contains no key")),
            false => Ok(Keyring { keys }),
        }
    }

    /// Creates a keyring file with one new key. On return it is durable.
    ///
    /// # Errors
    /// The file already exists and is left unchanged, or the disk's.
    pub fn create(
        disk: &dyn Disk,
        name: &str,
        at_ms: u64,
        entropy: &mut Entropy,
    ) -> io::Result<Keyring> {
        if disk.list()?.iter().any(|file| file.name == name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Keyring::generate(at_ms, entropy).replace(disk, name)
    }

    /// A keyring with one new key, in memory.
    pub fn generate(at_ms: u64, entropy: &mut Entropy) -> Keyring {
        let keys = vec![Key::generate(1, at_ms, entropy)];
        Keyring { keys }
    }

    /// Adds a new key to the keyring and its file, makes it the active one, and returns its id. A crash leaves the old
    /// file or the new one.
    ///
    /// # Errors
    /// The disk's. The keyring in memory is unchanged then, but the file may be either: read it again before going on.
    pub fn rotate(
        &mut self,
        disk: &dyn Disk,
        name: &str,
        at_ms: u64,
        entropy: &mut Entropy,
    ) -> io::Result<u32> {
        *self = self.with_new_key(at_ms, entropy)?.replace(disk, name)?;
        Ok(self.last().id)
    }

    /// This keyring with a new active key.
    ///
    /// # Errors
    /// No id is left.
    pub fn with_new_key(&self, at_ms: u64, entropy: &mut Entropy) -> io::Result<Keyring> {
        let Some(id) = self.last().id.checked_add(1) else {
            return Err(io::Error::other("the keyring has no free id left"));
        };
        let mut keys = self.keys.clone();
        keys.push(Key::generate(id, at_ms, entropy));
        Ok(Keyring { keys })
    }

    /// Id and secret of the active key, which encrypts new files.
    pub fn active(&self) -> (u32, [u8; KEY_BYTES]) {
        (self.last().id, *self.last().secret)
    }

    /// The secret of the key with this id.
    pub fn secret(&self, id: u32) -> Option<[u8; KEY_BYTES]> {
        let at = self.keys.binary_search_by_key(&id, |key| key.id).ok()?;
        Some(*self.keys[at].secret)
    }

    /// Id and creation time (unix milliseconds) of every key, the oldest first.
    pub fn ids(&self) -> impl Iterator<Item = (u32, u64)> {
        self.keys.iter().map(|key| (key.id, key.created_ms))
    }

    fn last(&self) -> &Key {
        self.keys.last().expect("a keyring is never empty")
    }

    /// The text of its file.
    ///
    /// # Errors
    /// It is too long.
    pub fn encode(&self) -> io::Result<Zeroizing<String>> {
        let lines: String = self.keys.iter().map(Key::line).collect();
        let text = format!("{KEYRING_TITLE}{lines}");
        if text.len() > KEYRING_BYTES_MAX {
            let reason =
                format!("the keyring is full: its file would exceed {KEYRING_BYTES_MAX} bytes");
            return Err(io::Error::other(reason));
        }
        Ok(Zeroizing::new(text))
    }

    /// Replaces the file with this keyring.
    fn replace(self, disk: &dyn Disk, name: &str) -> io::Result<Keyring> {
        let text = self.encode()?;
        clear(disk, name)?;
        disk.write(&temporary(name), 0, text.as_bytes())?;
        publish(disk, name)?;
        Ok(self)
    }
}

impl Key {
    fn generate(id: u32, at_ms: u64, entropy: &mut Entropy) -> Key {
        let mut secret = Zeroizing::new([0; KEY_BYTES]);
        entropy(&mut *secret);
        Key {
            id,
            created_ms: at_ms - at_ms % 1000,
            secret,
        }
    }

    /// The key as a line of the keyring file.
    fn line(&self) -> String {
        let hex = base16ct::lower::encode_string(&self.secret[..]);
        let line = format!("{} {} {hex}", self.id, date::format(self.created_ms));
        let sum = crc32c::crc32c(line.as_bytes());
        format!("{line} {sum:08x}\n")
    }

    /// Parses the fields of a line. `previous` is the id of the key before, 0 for the first. The reason for a failure
    /// never quotes the line.
    fn parse(fields: &[&str], previous: u32) -> Result<Key, &'static str> {
        let whole = Zeroizing::new(fields.join(" "));
        let [id, created, hex, sum] = fields[..] else {
            return Err("expected 4 fields: id, time, key, checksum");
        };
        let id: u32 = id.parse().map_err(|_| "the id is not a number")?;
        let created_ms =
            date::parse(created).ok_or("the time is not of the form 2026-11-23T20:10:00Z")?;
        if hex.len() != 2 * KEY_BYTES {
            return Err("the key does not have 64 digits");
        }
        let secret = decode_hex(hex).ok_or("the key has a digit other than 0-9 and a-f")?;
        let covered = &whole[..whole.len() - sum.len() - 1];
        if sum != format!("{:08x}", crc32c::crc32c(covered.as_bytes())) {
            return Err("checksum mismatch: the line has been changed");
        }
        if id == previous {
            return Err("duplicate id: the line before has the same");
        }
        if id < previous || id == 0 {
            return Err("ids must begin with 1 and ascend");
        }
        let key = Key {
            id,
            created_ms,
            secret,
        };
        match key.line().trim_end() == *whole {
            true => Ok(key),
            false => Err("not in canonical form"),
        }
    }
}

fn decode_hex(hex: &str) -> Option<Zeroizing<[u8; KEY_BYTES]>> {
    let mut secret = Zeroizing::new([0; KEY_BYTES]);
    base16ct::mixed::decode(hex, &mut secret[..]).ok()?;
    Some(secret)
}
