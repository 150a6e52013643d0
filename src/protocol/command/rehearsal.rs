//! What a lender needs to continue a script of `main`, and so to foresee its calls on [remote keys](super::remote).

use bytes::Bytes;

use super::binary::{Malformed, Reader};
use super::codec::{Encoded, Key, encoded};
use crate::wire::request::OwnedArgs;

/// A script whose record would be longer has no rehearsal, and needs a round for each dependent call.
pub const RECORD_BYTES_MAX: usize = 32 << 20;

/// A command that a script has executed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Replied {
    /// Its name, as the script has written it.
    pub name: Key,
    /// Its first argument, which usually is its key.
    pub key: Key,
    /// Its reply.
    pub reply: Bytes,
}

/// A run of a script, up to a call that had no answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rehearsal {
    /// The text of the script, or the code of the library.
    pub source: Bytes,
    /// The function of that library.
    pub function: Option<Key>,
    /// The declared keys.
    pub keys: OwnedArgs,
    /// The other arguments.
    pub arguments: OwnedArgs,
    /// The seed of its random numbers.
    pub seed: u64,
    /// Its commands before that call.
    pub past: Vec<Replied>,
}

impl Replied {
    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        self.name.len() + self.key.len() + self.reply.len()
    }
}

impl Rehearsal {
    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        let past: usize = self.past.iter().map(Replied::bytes).sum();
        self.source.len() + self.keys.bytes() + self.arguments.bytes() + past
    }
}

encoded! { struct Replied { name, key, reply } }
encoded! { struct Rehearsal { source, function, keys, arguments, seed, past } }
