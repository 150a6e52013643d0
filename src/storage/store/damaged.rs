//! [Cold](super::cold) values that may be damaged, in a store that is restored from files.
//!
//! A failed read in the middle of an operation ends the process. So a replay surveys the values of each change
//! first, and can return an error instead.
//!
//! A tool may skip the operations on damaged values. Their stubs then stay, follow RENAME, COPY and SWAPDB, and show at
//! the end which keys are lost. The stub of a damaged chunk becomes that of its whole key, which no later trimming
//! mends.

use std::sync::Arc;

use super::Stamp;
use super::cold::needs::Need;
use super::cold::prefetch::ColdValue;
use super::cold::stub::Stub;
use super::cold::survey::Survey;
use super::databases::Databases;
use super::moving::pieces::Item;
use super::structures::table;
use super::types::field_expiry::FieldTimes;
use crate::command::codec::Encoded;
use crate::command::encode::Change;
use crate::command::loan::Record;
use crate::command::op::{Action, Op};
use crate::compact::CompactSort;
use crate::config::streams::StreamSettings;
use crate::disk::Damage;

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
        let survey = self.survey_change(change, at);
        let Some(stub) = survey.unreadable.as_ref().map(ColdValue::stub) else {
            self.change(change, at, &mut |_, _, _| {});
            return Ok(());
        };
        drop(survey);
        match (stub.read(&files), change) {
            (Ok(_), _) => self.replay(change, at_ms, on_damage),
            (Err(damage), Change::One(op))
                if damage.is_corruption && on_damage == OnDamage::Skip =>
            {
                self.lose_value(op, stub);
                Ok(())
            }
            (Err(damage), _) => Err(damage),
        }
    }

    /// Reads the cold values that a change may read. They stay in memory until the survey is dropped.
    fn survey_change(&self, change: &Change<'_>, at: Stamp) -> Survey {
        let mut survey = Survey::blocking(StreamSettings::default());
        // The key may be hidden.
        let mut add = |op: &Op<'_>, at_ms, is_appended| {
            let dict = self.get(op.db).map(|it| &it.dict);
            let stored = dict.and_then(|it| Some(it.stored(it.find(it.place(op.key), op.key)?)));
            if let Some(stored) = stored.filter(|it| !it.has_expired(at_ms)) {
                survey.add(
                    stored,
                    if is_appended {
                        Need::Value
                    } else {
                        Need::Operation(&op.action)
                    },
                );
            }
        };
        match change {
            Change::One(op) => add(op, self.ledger.stamp(op, at).at_ms, false),
            Change::Loan(record) if let Ok(Record::Piece(last, true)) = Record::decode(record) => {
                let pieces = [self.ledger.latest().fragments(), &[last]]
                    .concat()
                    .concat();
                let mut items = &pieces[..];
                while let Ok(item) = Item::take(&mut items) {
                    add(&item.op, item.at_ms, item.continues);
                }
            }
            _ => {}
        }
        survey
    }

    /// Skips an operation on a damaged value or chunk: its key has only that stub afterwards.
    fn lose_value(&mut self, op: &Op<'_>, stub: Stub) {
        let mut visit = self.get_mut(op.db).visit(op.key, Stamp::committed(0));
        let stored = visit.stored().expect("the survey has found the key");
        // As with the expiry of the key below, the operation may have changed that of a field.
        let value = stub.encode_for(stored, FieldTimes::NEVER);
        let encoding = stored.encoding;
        visit.store(&table::Item {
            key: op.key,
            value: &value,
            // The operation may have changed the expiry. If the stub expired, later ones would create a part of the
            // value.
            expire_at_ms: None,
            encoding,
            access: visit.last_access().unwrap_or(0),
            shared: None,
            large: None,
            is_stub: true,
        });
    }

    /// Passes the database, the key and the stub of each cold value and chunk to `found`, also of hidden and expired
    /// keys.
    pub fn for_each_stub<'d>(&'d self, found: &mut dyn FnMut(u8, &'d [u8], Stub)) {
        for (db, store) in self.iter() {
            let dict = &store.dict;
            for at in (0..dict.tables()).flat_map(|number| dict.table(number).addresses()) {
                let stored = dict.stored(at);
                let items = stored.chunked().map(|it| &it.items).into_iter();
                let chunks = items.flat_map(|it| it.chunks_in(0..it.len()));
                for stub in chunks.map(|it| it.stub).chain(stored.stub()) {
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
        damaged.dedup_by(|one, other| (one.db, &one.key) == (other.db, &other.key));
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
