//! In `main`: the record of a script up to its first call without an answer, from which a lender
//! [continues it](crate::command::rehearsal).

use bytes::Bytes;

use crate::command::codec::Key;
use crate::command::rehearsal::{RECORD_BYTES_MAX, Rehearsal, Replied};
use crate::wire::request::Args;

/// The state of the record in one run of a unit.
#[derive(Default)]
pub enum Transcript {
    /// This run has none.
    #[default]
    Off,
    /// The next script is recorded. It has this seed.
    Wanted(u64),
    /// A script runs, and has lacked nothing. The record has so many bytes.
    Open(Rehearsal, usize),
    /// The script has lacked the answer to a call on this key of a lender.
    Complete(Rehearsal, (u8, Key)),
}

impl Transcript {
    /// A script begins. `describe` gets the seed; `None`: the script has no record.
    pub fn on_script(&mut self, describe: impl FnOnce(u64) -> Option<Rehearsal>) {
        if let Transcript::Wanted(seed) = *self
            && let Some(rehearsal) = describe(seed)
        {
            let bytes = rehearsal.bytes();
            *self = Transcript::Open(rehearsal, bytes);
        }
    }

    /// A command of the script has its reply.
    pub fn on_reply(&mut self, args: Args<'_>, reply: &[u8]) {
        let Transcript::Open(rehearsal, bytes) = self else {
            return;
        };
        let (name, key) = (args.at(0), args.get(1).unwrap_or_default());
        *bytes += name.len() + key.len() + reply.len();
        if *bytes > RECORD_BYTES_MAX {
            *self = Transcript::Off;
            return;
        }
        rehearsal.past.push(Replied {
            name: name.into(),
            key: key.into(),
            reply: Bytes::copy_from_slice(reply),
        });
    }

    /// The script has ended. A transaction may have another one.
    pub fn on_script_end(&mut self) {
        if let Transcript::Open(rehearsal, _) = self {
            *self = Transcript::Wanted(rehearsal.seed);
        }
    }

    /// The first thing that the run has lacked is the answer to a command on this key.
    pub(super) fn on_unanswered(&mut self, db: u8, key: &[u8]) {
        if let Transcript::Open(rehearsal, _) = std::mem::take(self) {
            *self = Transcript::Complete(rehearsal, (db, key.into()));
        }
    }
}
