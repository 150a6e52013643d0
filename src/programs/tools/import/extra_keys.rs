//! The keys that only the target has, while an import follows its source without `--replace`.
//!
//! They may belong to another application, or remain from a rehearsal. A write of the source that builds on such a key
//! would have another result than in the source, and a flush would delete it. The import fails before either.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

use super::repair::keys_of;
use crate::tools::failure::Failure;
use crate::tools::transfer::conflicts;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::reader::Scan;
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::writer::Writer;
use crate::wire::decode::Value;
use crate::wire::number::parse_u64;
use crate::wire::request::Args;

/// The database of each key and a hash of its name, so that the memory does not depend on the length of names.
#[derive(Default)]
pub(super) struct ExtraKeys(BTreeSet<(u64, u64)>);

impl ExtraKeys {
    /// All keys that the target has in `slots`, before the snapshot.
    pub(super) fn scan(target: &mut Link<'_>, slots: &Slots) -> Result<ExtraKeys, Failure> {
        let (mut scan, mut all) = (Scan::default(), BTreeSet::new());
        while let Some(keys) = slots.next_keys(&mut scan, target)? {
            all.extend(keys.iter().map(|(db, key)| (u64::from(*db), hash(key))));
        }
        Ok(ExtraKeys(all))
    }

    /// Notes that the source has a key too. Returns whether only the target had it.
    pub(super) fn remove(&mut self, db: u64, key: &[u8]) -> bool {
        !self.0.is_empty() && self.0.remove(&(db, hash(key)))
    }

    /// Fails if a command of the source would build on one of the keys, or flush or swap its database. `name` is in
    /// lower case.
    pub(super) fn check(
        &mut self,
        target: &mut Writer<'_>,
        name: &[u8],
        db: u8,
        args: Args<'_>,
    ) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let conflict = |keys: &str| {
            let command = String::from_utf8_lossy(name).to_ascii_uppercase();
            Err(Failure::error(format!(
                "{command} of the source was not applied: it affects {keys} that only the target has"
            )))
        };
        let has_keys = |db: u64| self.0.range((db, 0)..=(db, u64::MAX)).next().is_some();
        let affects_database = match name {
            b"flushall" => true,
            b"flushdb" => has_keys(db.into()),
            b"swapdb" => args.iter().filter_map(parse_u64).any(has_keys),
            _ => false,
        };
        if affects_database {
            return conflict("keys");
        }
        for (db, key) in keys_of(db, args) {
            // The key may have expired or been deleted since the scan.
            let is_permitted = overwrites(name, args) && !target.copying.refuses_conflicts;
            if self.remove(db.into(), &key)
                && !is_permitted
                && target.link.call(db, &[b"EXISTS", &key])? != Value::Int(0)
            {
                let key = format!("the key \"{}\"", key.escape_ascii());
                if overwrites(name, args) {
                    let what = format!("{key}, which a command of the source would replace");
                    return Err(conflicts::failure(target.link.target(), &what));
                }
                return conflict(&key);
            }
        }
        Ok(())
    }
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// Whether the effect of a command does not depend on the earlier values of its keys.
fn overwrites(name: &[u8], args: Args<'_>) -> bool {
    let is_expiry = |word: &[u8]| {
        let word = word.to_ascii_lowercase();
        matches!(word.as_slice(), b"ex" | b"px" | b"exat" | b"pxat")
    };
    match name {
        b"set" => args.len() == 3 || args.len() == 5 && is_expiry(args.at(3)),
        b"setex" | b"psetex" | b"mset" | b"del" | b"unlink" => true,
        _ => false,
    }
}
