//! Queries across shards. Each *party* has the documents of some shards, and a *coordinator* has none.
//!
//! All of them run the same code, from its beginning in each round. It stops at the first exchange whose result is not
//! known yet: there a party returns its own value, and the coordinator asks the next question.
//!
//! | exchange | when | value |
//! |---|---|---|
//! | agree | the query needs scores | `scoring::Counts` |
//! | agree | FT.AGGREGATE has `BM25STD.NORM` scores, and no `KNN` | the best score |
//! | collect | FT.SEARCH, FT.HYBRID, `KNN` | a list of `ranking::Ranking` |
//! | collect | otherwise in FT.AGGREGATE | the total and a list of `pipeline::Row`, or `reducers::Groups` |
//! | collect | FT.TAGVALS; FT.INFO | a list of strings; `info::Summary` |
//!
//! ```text
//! question   a string for each value that is agreed so far
//! answer     0 and the value; or 1, the key of the first row that has failed, and the text of its error
//! ```
//!
//! Values are [`Encoded`], and a float is its 64 bits. Nodes of different releases exchange these bytes. So a change of
//! an encoding, of the exchanges of a command, or of the order of its loaders needs a new version of their protocol.

use std::cell::{Cell, RefCell};

use super::error::{Error, MALFORMED, Result, TIMEOUT};
use super::limits::Allowance;
use crate::command::binary::{Reader, put_string};
use crate::command::codec::{Encoded, Key};

const VALUE: u8 = 0;
const FAILURE: u8 = 1;
/// About the bytes of memory for each byte of an answer, once that is decoded.
const DECODED_BYTES: usize = 3;

/// Ends a run whose message is complete. It is never a reply.
const PAUSE: Error = Error(std::borrow::Cow::Borrowed(""));

/// The role in which a request runs.
#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    /// It has all documents.
    Alone,
    /// With a question.
    Party(&'a [u8]),
    /// With the answers of each round.
    Coordinator(&'a [Vec<Vec<u8>>]),
}

/// The exchanges of one run.
pub(super) struct Exchange<'a> {
    role: Role<'a>,
    allowance: &'a Allowance<'a>,
    /// The bytes of the question, or the rounds, that were read.
    read: Cell<usize>,
    /// A party's answer, or the coordinator's next question.
    message: RefCell<Vec<u8>>,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(role: Role<'a>, allowance: &'a Allowance<'a>) -> Exchange<'a> {
        Exchange {
            role,
            allowance,
            read: Cell::new(0),
            message: RefCell::default(),
        }
    }

    pub(super) fn is_alone(&self) -> bool {
        matches!(self.role, Role::Alone)
    }

    pub(super) fn is_party(&self) -> bool {
        matches!(self.role, Role::Party(_))
    }

    /// Merges the values of all parties into the coordinator's own, which is that of no documents. Parties end here.
    pub(super) fn collect<T: Encoded>(
        &self,
        mut own: T,
        mut merge: impl FnMut(&mut T, T) -> Result<()>,
    ) -> Result<T> {
        let answers = match self.role {
            Role::Alone => return Ok(own),
            Role::Party(question) if self.read.get() < question.len() => return Err(MALFORMED),
            Role::Party(_) => return Err(self.answer(VALUE, own)),
            Role::Coordinator(rounds) => rounds.get(self.read.get()).ok_or(PAUSE)?,
        };
        self.read.update(|it| it + 1);
        let failures = answers.iter().filter_map(|it| it.strip_prefix(&[FAILURE]));
        let failures = failures
            .map(|it| Ok(<(Key, Error)>::decode(it)?))
            .collect::<Result<Vec<_>>>()?;
        if let Some((_, error)) = failures
            .into_iter()
            .min_by(|one, other| one.0.cmp(&other.0))
        {
            return Err(error);
        }
        for answer in answers {
            self.allowance.keep(DECODED_BYTES * answer.len())?;
            merge(
                &mut own,
                T::decode(answer.strip_prefix(&[VALUE]).ok_or(MALFORMED)?)?,
            )?;
        }
        Ok(own)
    }

    /// Merges the values of all parties, which continue with the result in the next round.
    pub(super) fn agree<T: Encoded>(
        &self,
        own: impl FnOnce() -> Result<T>,
        merge: impl FnMut(&mut T, T) -> Result<()>,
    ) -> Result<T> {
        if let Role::Party(question) = self.role
            && self.read.get() < question.len()
        {
            let mut reader = Reader::new(&question[self.read.get()..]);
            let agreed = T::decode(reader.string()?)?;
            self.read.set(question.len() - reader.left());
            return Ok(agreed);
        }
        let agreed = self.collect(own()?, merge)?;
        if !self.is_alone() {
            put_string(&agreed.encode(), &mut self.message.borrow_mut());
        }
        Ok(agreed)
    }

    /// Ends the run with the error of a row. Of all parties, that with the least key counts.
    pub(super) fn fail(&self, key: &[u8], error: Error) -> Error {
        match self.is_party() && error != TIMEOUT {
            true => self.answer(FAILURE, (Key::from(key), error)),
            false => error,
        }
    }

    fn answer(&self, code: u8, value: impl Encoded) -> Error {
        self.message.replace((code, value).encode());
        self.allowance
            .keep(self.message.borrow().len())
            .err()
            .unwrap_or(PAUSE)
    }

    /// The message of a run that has ended with this error, if that was at an exchange.
    pub(super) fn into_message(self, error: Error) -> Result<Vec<u8>> {
        if error == PAUSE {
            Ok(self.message.into_inner())
        } else {
            Err(error)
        }
    }
}
