//! [Cold](super::cold) values that may be damaged, in a store that is restored from files.
//!
//! A failed read in the middle of an operation ends the process. So a replay reads and pins the values of each change
//! first, and can return an error instead.
//!
//! A tool may skip the operations on damaged values. Their stubs then stay, follow RENAME, COPY and SWAPDB, and show at
//! the end which keys are lost.

use std::sync::Arc;

use super::Stamp;
use super::cold::prefetch::needs_value;
use super::cold::stub::Stub;
use super::databases::Databases;
use super::moving::pieces::Item;
use crate::command::codec::Encoded;
use crate::command::encode::Change;
use crate::command::loan::Record;
use crate::command::op::{Action, Op};
use crate::compact::CompactSort;
use crate::disk::Damage;
use crate::disk::values::ValueFiles;

/// Values that are requested from their files at once.
const READ_VALUES_MAX: usize = 4 << 10;

/// What a replay does with an operation that needs a corrupted value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    /// It returns the damage.
    Fail,
    /// It leaves the stub in place.
    Skip,
}

/// A key whose value is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedKey {
    /// The number of its database.
    pub db: u8,
    /// Its name.
    pub key: Vec<u8>,
    /// Why its value cannot be read.
    pub damage: Damage,
}

impl Databases {
    /// Applies a committed change at this time.
    ///
    /// # Errors
    /// A value that it needs is damaged or cannot be read. Nothing was changed.
    pub fn replay(
        &mut self,
        change: &Change<'_>,
        at_ms: u64,
        on_damage: OnDamage,
    ) -> Result<(), Damage> {
        let at = Stamp::committed(at_ms);
        let Some(files) = self.value_files().map(Arc::clone) else {
            self.change(change, at, &mut |_, _, _| {});
            return Ok(());
        };
        match (self.pin_values(&files, change, at), change) {
            (Ok(()), _) => self.change(change, at, &mut |_, _, _| {}),
            (Err(damage), Change::One(op))
                if damage.is_corruption && on_damage == OnDamage::Skip =>
            {
                // The operation may have changed the expiry. If the stub expired, later ones would create a part of
                // the value.
                let action = Action::Persist;
                self.change(&Change::One(Op { action, ..*op }), at, &mut |_, _, _| {});
            }
            (Err(damage), _) => return Err(damage),
        }
        files.unpin_all();
        Ok(())
    }

    /// Pins the cold values that a change may read.
    fn pin_values(&self, files: &ValueFiles, change: &Change<'_>, at: Stamp) -> Result<(), Damage> {
        let pin = |op: &Op<'_>, at_ms| match self.stub_of(op, at_ms) {
            Some(stub) => stub.read(files).map(|value| files.pin(stub.id, value)),
            None => Ok(()),
        };
        match change {
            Change::One(op) if needs_value(&op.action) => pin(op, self.ledger.stamp(op, at).at_ms),
            Change::Loan(record) => {
                let Ok(Record::Piece(last, true)) = Record::decode(record) else {
                    return Ok(());
                };
                let pieces = [self.ledger.latest().fragments(), &[last]]
                    .concat()
                    .concat();
                let mut items = &pieces[..];
                while let Ok(item) = Item::take(&mut items) {
                    if item.continues || needs_value(&item.op.action) {
                        pin(&item.op, item.at_ms)?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The stub that an operation finds at this time, also of a hidden key.
    fn stub_of(&self, op: &Op<'_>, at_ms: u64) -> Option<Stub> {
        let dict = &self.get(op.db)?.dict;
        let at = dict.find(dict.place_of_hash(self.hash(op.key).0), op.key)?;
        Some(dict.stored(at))
            .filter(|it| !it.has_expired(at_ms))?
            .stub()
    }

    /// Passes the database, the key and the stub of each cold value to `found`, also of hidden and expired keys.
    pub fn for_each_stub<'d>(&'d self, found: &mut dyn FnMut(u8, &'d [u8], Stub)) {
        for (db, store) in self.iter() {
            let dict = &store.dict;
            for at in (0..dict.tables()).flat_map(|number| dict.table(number).addresses()) {
                if let Some(stub) = dict.stored(at).stub() {
                    found(db, dict.key(at), stub);
                }
            }
        }
    }

    /// Reads all cold values, and removes the keys of the corrupted ones. Returns these keys in order.
    ///
    /// # Errors
    /// A file cannot be read, although it may be intact. Nothing was changed.
    pub fn remove_damaged(&mut self) -> Result<Vec<DamagedKey>, Damage> {
        let mut damaged = self.find_damaged()?;
        damaged.compact_sort_by(|one, other| (one.db, &one.key).cmp(&(other.db, &other.key)));
        for &DamagedKey { db, ref key, .. } in &damaged {
            let action = Action::Del;
            let change = Change::One(Op { db, key, action });
            self.change(&change, Stamp::committed(0), &mut |_, _, _| {});
        }
        Ok(damaged)
    }

    fn find_damaged(&self) -> Result<Vec<DamagedKey>, Damage> {
        let (mut stubs, mut damaged) = (Vec::new(), Vec::new());
        let Some(files) = self.value_files() else {
            return Ok(damaged);
        };
        self.for_each_stub(&mut |db, key, stub| stubs.push((db, key, stub)));
        stubs.compact_sort_by_key(|(_, _, stub)| stub.id);
        let mut add = |&(db, key, _): &(u8, &[u8], Stub), damage| {
            let key = key.to_vec();
            damaged.push(DamagedKey { db, key, damage });
        };
        let mut done = 0;
        while done < stubs.len() {
            let next = stubs[done..].iter().take(READ_VALUES_MAX);
            let ids = Vec::from_iter(next.map(|(_, _, stub)| stub.id));
            let read = files.read(&ids, &mut |id, value| {
                if !stubs[done].2.matches(value) {
                    add(&stubs[done], files.note_mismatch(id));
                }
                done += 1;
            });
            match read {
                Ok(()) => {}
                Err(damage) if damage.is_corruption => {
                    add(&stubs[done], damage);
                    done += 1;
                }
                Err(damage) => return Err(damage),
            }
        }
        Ok(damaged)
    }
}
