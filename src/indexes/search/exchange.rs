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
//! | gather, announce | FT.SEARCH has many rows, in `Manner::KeysFirst` | `fetching::put_keys`; the reply's keys |
//! | collect | after that, and for `Manner::Page` | a list of positions among the keys, each with an `origin::Origin` |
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

    /// The bytes that each party writes with `put`, for the coordinator. Parties end here.
    pub(super) fn gather(&self, put: impl FnOnce(&mut Vec<u8>)) -> Result<Vec<&'a [u8]>> {
        let answers = match self.role {
            Role::Alone => unreachable!("it has all documents"),
            Role::Party(question) if self.read.get() < question.len() => return Err(MALFORMED),
            Role::Party(_) => return Err(self.answer(VALUE, put)),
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
        let values = answers.iter().map(|it| it.strip_prefix(&[VALUE]));
        values.map(|it| it.ok_or(MALFORMED)).collect()
    }

    /// Merges the values of all parties into the coordinator's own, which is that of no documents. Parties end here.
    pub(super) fn collect<T: Encoded>(
        &self,
        mut own: T,
        mut merge: impl FnMut(&mut T, T) -> Result<()>,
    ) -> Result<T> {
        if self.is_alone() {
            return Ok(own);
        }
        for answer in self.gather(|out| own.put(out))? {
            self.allowance.keep(DECODED_BYTES * answer.len())?;
            merge(&mut own, T::decode(answer)?)?;
        }
        Ok(own)
    }

    /// Lets the parties continue with a value in the next round.
    pub(super) fn announce(&self, value: &impl Encoded) {
        if !self.is_alone() {
            put_string(&value.encode(), &mut self.message.borrow_mut());
        }
    }

    /// In a party: the next value that the coordinator has announced, if there is a further one.
    pub(super) fn agreed<T: Encoded>(&self) -> Result<Option<T>> {
        match self.role {
            Role::Party(question) if self.read.get() < question.len() => {
                let mut reader = Reader::new(&question[self.read.get()..]);
                let agreed = T::decode(reader.string()?)?;
                self.read.set(question.len() - reader.left());
                Ok(Some(agreed))
            }
            _ => Ok(None),
        }
    }

    /// Merges the values of all parties, which continue with the result in the next round.
    pub(super) fn agree<T: Encoded>(
        &self,
        own: impl FnOnce() -> Result<T>,
        merge: impl FnMut(&mut T, T) -> Result<()>,
    ) -> Result<T> {
        if let Some(agreed) = self.agreed()? {
            return Ok(agreed);
        }
        self.collect(own()?, merge).inspect(|it| self.announce(it))
    }

    /// Ends the run with the error of a row. Of all parties, that with the least key counts.
    pub(super) fn fail(&self, key: &[u8], error: Error) -> Error {
        match self.is_party() && error != TIMEOUT {
            true => self.answer(FAILURE, |out| (Key::from(key), error).put(out)),
            false => error,
        }
    }

    fn answer(&self, code: u8, put: impl FnOnce(&mut Vec<u8>)) -> Error {
        let mut message = vec![code];
        put(&mut message);
        self.message.replace(message);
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
