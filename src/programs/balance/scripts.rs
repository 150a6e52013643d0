//! The scripts that clients have sent. A node that lacks one gets its text with the call, so that no client notices
//! that its connection leads to another node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::command::id::CommandId;
use crate::command::parse;
use crate::script::machine::hash;
use crate::wire::encode::encode_request;
use crate::wire::request::Args;

use super::lock;
use super::state::with_args;

/// Bytes of scripts after which those that were not used meanwhile are forgotten.
const GENERATION_BYTES_MAX: usize = 16 << 20;
/// Scripts that are supplied with one request.
const NAMED_MAX: usize = 64;
/// The memory of a script besides its text.
const ENTRY_BYTES: usize = 128;

/// What a request does with scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// It has the text of one, as this argument.
    Define(u8),
    /// It names some by their hashes.
    Call,
    /// It removes all.
    Flush,
}

impl Use {
    /// What a command does.
    pub fn of(command: CommandId) -> Option<Use> {
        match command {
            CommandId::Eval | CommandId::EvalRo => Some(Use::Define(1)),
            CommandId::ScriptLoad => Some(Use::Define(2)),
            CommandId::Evalsha | CommandId::EvalshaRo | CommandId::ScriptExists => Some(Use::Call),
            CommandId::ScriptFlush => Some(Use::Flush),
            _ => None,
        }
    }
}

/// A script.
#[derive(Debug, Clone)]
pub struct Script {
    text: Arc<[u8]>,
    /// Whether it came with SCRIPT LOAD, so that nodes keep it.
    is_loaded: bool,
}

impl Script {
    /// Puts the request at `out[start..]` within `REPL SCRIPT`.
    pub fn wrap(&self, out: &mut Vec<u8>, start: usize) {
        let request = out.split_off(start);
        with_args(&request, |args| {
            let mode: &[u8] = if self.is_loaded { b"LOAD" } else { b"EVAL" };
            let head = [&b"REPL"[..], b"SCRIPT", mode, &self.text];
            encode_request(
                &head.into_iter().chain(args.iter()).collect::<Vec<_>>(),
                out,
            );
        })
        .expect("the request was parsed before");
    }
}

/// The hash in a call, or the first ones in SCRIPT EXISTS.
pub fn named(args: Args<'_>) -> Vec<String> {
    let hashes = match parse::is(args.at(0), "SCRIPT") {
        true => args.skip(2).take(NAMED_MAX),
        false => args.skip(1).take(1),
    };
    hashes
        .iter()
        .map(|it| String::from_utf8_lossy(it).to_ascii_lowercase())
        .collect()
}

/// The scripts of all loops.
#[derive(Debug, Clone, Default)]
pub struct Scripts(Arc<Mutex<Generations>>);

impl Scripts {
    /// Adds a script, unless it is longer than a generation, and returns its hash.
    pub fn learn(&self, text: &[u8], is_loaded: bool) -> String {
        let hash = hash(text);
        if text.len() > GENERATION_BYTES_MAX {
            return hash;
        }
        let mut all = lock(&self.0);
        if all.get(&hash).is_none_or(|it| is_loaded && !it.is_loaded) {
            let text = text.into();
            all.insert(hash.clone(), Script { text, is_loaded });
        }
        hash
    }

    /// The script with this hash, which counts as used.
    pub fn get(&self, hash: &str) -> Option<Script> {
        lock(&self.0).get(hash).cloned()
    }

    /// Forgets all.
    pub fn clear(&self) {
        *lock(&self.0) = Generations::default();
    }
}

/// The scripts by their hash: those that were used lately, and those of the generation before.
#[derive(Debug, Default)]
struct Generations {
    young: BTreeMap<String, Script>,
    old: BTreeMap<String, Script>,
    young_bytes: usize,
}

impl Generations {
    fn get(&mut self, hash: &str) -> Option<&Script> {
        if let Some((hash, script)) = self.old.remove_entry(hash) {
            self.insert(hash, script);
        }
        self.young.get(hash)
    }

    fn insert(&mut self, hash: String, script: Script) {
        if self.young_bytes > GENERATION_BYTES_MAX {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += script.text.len() + ENTRY_BYTES;
        self.young.insert(hash, script);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_in_use_outlasts_any_number_of_others() {
        let scripts = Scripts::default();
        let [used, unused] = [b"a", b"b"].map(|text| scripts.learn(text, false));
        for number in 0..40 {
            scripts.learn(&vec![number; 1 << 20], false);
            assert!(scripts.get(&used).is_some());
        }
        assert!(scripts.get(&unused).is_none());
    }
}
