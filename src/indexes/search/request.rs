//! The commands that read an index.

use super::aggregate::Aggregation;
use super::definition::Definition;
use super::error::{Error, QUERY_TOO_LARGE, Result, at_most};
use super::exchange::{Exchange, Role};
use super::hybrid::Hybrid;
use super::index::View;
use super::info;
use super::limits::{self, Allowance, REQUEST_BYTES_MAX, TIMEOUT_MS_MAX, TOKENS_MAX};
use super::lookup::Lookup;
use super::manner::Manner;
use super::options::Options;
use super::ranking::Search;
use super::results::Outcome;
use super::words::{Words, keyword};
use crate::machine::account;

enum Work<'a> {
    Lookup(Lookup<'a>),
    Aggregation(Aggregation<'a>),
    Hybrid(Hybrid<'a>),
    Tags(&'a [u8]),
    Info,
}

/// The documents of an index in all shards, or in those of one party.
#[derive(Clone)]
pub struct Views {
    /// One for each shard.
    pub all: Vec<View>,
    /// The time by which they expire.
    pub at_ms: u64,
    /// The share of the keys that the first scan has passed. Only FT.INFO runs before that is 1.
    pub progress: f64,
}

impl Views {
    /// Puts all documents into segments, so that several rounds do not repeat that.
    pub fn indexed(self, definition: &Definition) -> Views {
        let all = self
            .all
            .into_iter()
            .map(|it| it.indexed(definition, self.at_ms));
        Views {
            all: all.collect(),
            ..self
        }
    }
}

/// What follows a round of a query across shards.
pub enum Next {
    /// All parties get this question.
    Ask(Vec<u8>),
    /// The query has ended.
    Done(Outcome),
}

/// A command whose options are parsed. Its queries and expressions are parsed when it runs.
pub struct Request<'a> {
    options: Options<'a>,
    work: Work<'a>,
    words: &'a [&'a [u8]],
}

impl<'a> Request<'a> {
    /// Parses all words of a command on an index.
    ///
    /// # Errors
    /// An option is invalid, or exceeds a limit.
    pub fn parse(
        definition: &'a Definition,
        words: &'a [&'a [u8]],
        is_resp3: bool,
    ) -> Result<Request<'a>> {
        at_most("The number of arguments", words.len(), TOKENS_MAX)?;
        at_most(
            "The length of the arguments",
            words.iter().map(|it| it.len()).sum(),
            REQUEST_BYTES_MAX,
        )?;
        let all = words;
        let (mut words, mut options) = (Words(words), Options::new(definition, is_resp3));
        let (verb, _index) = (words.word("FT")?, words.word("FT")?);
        let work = match (keyword(verb).as_str(), words.0) {
            ("FT.SEARCH", _) => Work::Lookup(Lookup::parse(&mut options, words)?),
            ("FT.AGGREGATE", _) => Work::Aggregation(Aggregation::parse(&mut options, words)?),
            ("FT.HYBRID", _) => Work::Hybrid(Hybrid::parse(&mut options, words)?),
            ("FT.TAGVALS", [field]) => Work::Tags(field),
            ("FT.INFO", []) => Work::Info,
            _ => return Err(Error::unknown(verb)),
        };
        Ok(Request {
            options,
            work,
            words: all,
        })
    }

    /// The same request in another manner than [`Manner::Eager`].
    pub fn in_manner(mut self, manner: &'a Manner) -> Request<'a> {
        self.options.manner = manner;
        self
    }

    /// Whether it has a cursor that may take [`Manner::Listing`].
    pub fn can_list(&self) -> bool {
        matches!(&self.work, Work::Aggregation(it) if it.can_list())
    }

    /// The time after which the caller stops it. `TIMEOUT 0` asks for the longest one.
    pub fn timeout_ms(&self, default_ms: u64) -> u64 {
        match self.options.timeout_ms.unwrap_or(default_ms) {
            0 => TIMEOUT_MS_MAX,
            ms => ms.min(TIMEOUT_MS_MAX),
        }
    }

    /// Runs it on all documents.
    ///
    /// # Errors
    /// A query or an expression is invalid, a limit is exceeded, or the allowance is spent.
    pub fn run(&self, views: Views, allowance: &Allowance<'_>) -> Result<Outcome> {
        self.run_with(views, &Exchange::new(Role::Alone, allowance), allowance)
    }

    /// Answers a question as one of several parties, whose keys are disjoint. The first question is empty. All rounds
    /// need the same views.
    ///
    /// # Errors
    /// As [`Request::run`], or the question is malformed. That is the reply of the query.
    pub fn answer(
        &self,
        views: Views,
        question: &[u8],
        allowance: &Allowance<'_>,
    ) -> Result<Vec<u8>> {
        let exchange = Exchange::new(Role::Party(question), allowance);
        let end = self.run_with(views, &exchange, allowance).err();
        exchange.into_message(end.expect("each command collects its result"))
    }

    /// Combines the answers of all parties to each question so far. A query takes at most three rounds.
    ///
    /// # Errors
    /// As [`Request::run`], or an answer is malformed.
    pub fn combine(&self, rounds: &[Vec<Vec<u8>>], allowance: &Allowance<'_>) -> Result<Next> {
        let exchange = Exchange::new(Role::Coordinator(rounds), allowance);
        let none = Views {
            all: Vec::new(),
            at_ms: 0,
            progress: 1.0,
        };
        match self.run_with(none, &exchange, allowance) {
            Ok(outcome) => Ok(Next::Done(outcome)),
            Err(error) => exchange.into_message(error).map(Next::Ask),
        }
    }

    fn run_with(
        &self,
        views: Views,
        exchange: &Exchange<'_>,
        allowance: &Allowance<'_>,
    ) -> Result<Outcome> {
        assert!(
            views.progress == 1.0 || matches!(self.work, Work::Info),
            "a reply is complete"
        );
        let syntax_bytes = limits::wide_syntax_bytes(self.words.iter().copied());
        if syntax_bytes.is_some_and(|it| !account::can_spare(it)) {
            return Err(QUERY_TOO_LARGE);
        }
        let (options, shards) = (&self.options, views.all.len());
        let parts = Vec::from_iter(
            views
                .all
                .into_iter()
                .flat_map(|it| it.into_parts(options.definition, views.at_ms)),
        );
        if parts.iter().any(|it| it.segment.is_incomplete) {
            return Err(QUERY_TOO_LARGE);
        }
        let search = Search {
            parts: &parts,
            options,
            allowance,
            exchange,
        };
        Ok(Outcome::Complete(match &self.work {
            Work::Lookup(lookup) => lookup.run(search)?,
            Work::Aggregation(aggregation) => return aggregation.run(search),
            Work::Hybrid(hybrid) => return hybrid.run(search),
            Work::Tags(field) => info::tags(search, field)?,
            Work::Info => info::info(search, shards, views.progress)?,
        }))
    }
}
