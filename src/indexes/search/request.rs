//! The commands that read an index.

use super::aggregate::Aggregation;
use super::definition::Definition;
use super::dictionaries::Dictionaries;
use super::error::{Error, QUERY_TOO_LARGE, Result, at_most};
use super::exchange::{Exchange, Role};
use super::hybrid::Hybrid;
use super::index::View;
use super::limits::{self, Allowance, REQUEST_BYTES_MAX, TIMEOUT_MS_MAX, TOKENS_MAX};
use super::lookup::Lookup;
use super::manner::Manner;
use super::options::Options;
use super::part::Part;
use super::profile::Profile;
use super::ranking::Search;
use super::results::{Outcome, bulk};
use super::spelling::Spelling;
use super::words::{Words, keyword};
use super::{explanation, grammar, info};
use crate::command::codec::Key;
use crate::json::answer::Answer;
use crate::machine::account;
use crate::wire::request::{Args, OwnedArgs};

enum Work<'a> {
    Lookup(Lookup<'a>),
    Aggregation(Aggregation<'a>),
    Hybrid(Hybrid<'a>),
    Spelling(Spelling<'a>),
    Explanation { query: &'a [u8], has_lines: bool },
    Tags(&'a [u8]),
    Info,
}

impl<'a> Work<'a> {
    fn parse(verb: &str, options: &mut Options<'a>, words: Words<'a>) -> Result<Work<'a>> {
        Ok(match (verb, words.0) {
            ("FT.SEARCH", _) => Work::Lookup(Lookup::parse(options, words)?),
            ("FT.AGGREGATE", _) => Work::Aggregation(Aggregation::parse(options, words)?),
            ("FT.HYBRID", _) => Work::Hybrid(Hybrid::parse(options, words)?),
            ("FT.SPELLCHECK", _) => Work::Spelling(Spelling::parse(options, words)?),
            ("FT.EXPLAIN" | "FT.EXPLAINCLI", [query, ..]) => {
                // It takes the options of either command.
                if let Err(error) = Lookup::parse(options, words) {
                    *options = Options::new(options.definition, options.is_resp3);
                    Aggregation::parse(options, words).or(Err(error))?;
                }
                let has_lines = verb == "FT.EXPLAINCLI";
                Work::Explanation { query, has_lines }
            }
            ("FT.TAGVALS", [field]) => Work::Tags(field),
            ("FT.INFO", []) => Work::Info,
            _ => return Err(Error::unknown(verb.as_bytes())),
        })
    }

    /// The query that FT.PROFILE measures.
    fn profiled(&self) -> Result<&'a [u8]> {
        match self {
            Work::Lookup(it) => Ok(it.query),
            Work::Aggregation(it) if it.paging.0.is_none() => Ok(it.query),
            Work::Hybrid(it) if it.paging.0.is_none() => Ok(it.query),
            _ => Err(Error::unsupported("FT.PROFILE with a cursor")),
        }
    }
}

/// A command with another default for its dialect. All parties thus use the same one.
pub fn with_dialect(command: Args<'_>, dialect: u8) -> OwnedArgs {
    let word = |at| command.get(at).map(keyword).unwrap_or_default();
    let query = match word(0).as_str() {
        _ if dialect == 1 => None,
        "FT.SEARCH" | "FT.AGGREGATE" | "FT.SPELLCHECK" | "FT.EXPLAIN" | "FT.EXPLAINCLI" => Some(2),
        "FT.PROFILE" if word(2) != "HYBRID" => Some(4 + usize::from(word(3) == "LIMITED")),
        _ => None,
    };
    let Some(at) = query.filter(|&it| it < command.len()) else {
        return OwnedArgs::copy(command);
    };
    let option = [&b"DIALECT"[..], &[b'0' + dialect]];
    let (head, tail) = (command.take(at + 1).iter(), command.skip(at + 1).iter());
    head.chain(option).chain(tail).collect()
}

/// What only the node that replies gives a request.
#[derive(Clone, Default)]
pub struct Surroundings {
    /// Those of its database.
    pub dictionaries: Dictionaries,
    /// Whether it notes the [keys of its reply](Request::returned).
    pub notes_keys: bool,
}

/// The documents of an index in all shards, or in those of one party.
#[derive(Clone)]
pub struct Views {
    /// One for each shard.
    pub all: Vec<View>,
    /// The time by which they expire.
    pub at_ms: u64,
    /// The share of the keys that the first scan has passed. Only FT.INFO and FT.EXPLAIN run before that is 1.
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
    /// With its query.
    profile: Option<(Profile, &'a [u8])>,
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
        let (profile, verb) = match keyword(verb) {
            verb if verb == "FT.PROFILE" => {
                Profile::parse(&mut words).map(|it| (Some(it.0), it.1))?
            }
            verb => (None, verb),
        };
        let work = Work::parse(&verb, &mut options, words)?;
        Ok(Request {
            options,
            profile: profile
                .map(|it| work.profiled().map(|query| (it, query)))
                .transpose()?,
            work,
            words: all,
        })
    }

    /// The same request in another manner than [`Manner::Eager`].
    pub fn in_manner(mut self, manner: &'a Manner) -> Request<'a> {
        self.options.manner = manner;
        self
    }

    /// The same request on the node that replies.
    pub fn within(mut self, surroundings: &Surroundings) -> Request<'a> {
        self.options.dictionaries = surroundings.dictionaries.clone();
        self.options.returned = surroundings.notes_keys.then(Default::default);
        self
    }

    /// The keys of the documents in its result, after it has run.
    pub fn returned(&mut self) -> Vec<Key> {
        let keys = self.options.returned.take();
        keys.map(std::cell::RefCell::into_inner).unwrap_or_default()
    }

    /// The names of the dictionaries that it reads.
    pub fn dictionaries(&self) -> Vec<&'a [u8]> {
        match &self.work {
            Work::Spelling(it) => it.dictionaries().collect(),
            _ => Vec::new(),
        }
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

    /// Combines the answers of all parties to each question so far. A query takes at most four rounds.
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
        let needs_all_documents = !matches!(self.work, Work::Info | Work::Explanation { .. });
        assert!(
            views.progress == 1.0 || !needs_all_documents,
            "a reply is complete"
        );
        let syntax_bytes = limits::wide_syntax_bytes(self.words.iter().copied());
        if syntax_bytes.is_some_and(|it| !account::can_spare(it)) {
            return Err(QUERY_TOO_LARGE);
        }
        let (options, shards) = (&self.options, views.all.len());
        let _readers = Vec::from_iter(views.all.iter().filter_map(|it| it.reader.clone()));
        let parts = Vec::from_iter(
            views
                .all
                .into_iter()
                .flat_map(|it| it.into_parts(options.definition, views.at_ms)),
        );
        if needs_all_documents {
            if let Some(error) = parts.iter().find_map(Part::read_error) {
                return Err(error.clone());
            }
            if !options.allows_partial
                && let Some(error) = parts.iter().find_map(Part::omission_error)
            {
                return Err(match self.work {
                    Work::Tags(_) => error.without_partial_advice(),
                    _ => error,
                });
            }
        }
        let columns = parts.iter().map(|it| it.segment.columns.len());
        (options.indexed_fields).set(columns.min().unwrap_or(usize::MAX));
        let search = Search {
            parts: &parts,
            options,
            allowance,
            exchange,
        };
        let profile = self.profile.map(|(it, query)| it.run(search, query));
        let (profile, outcome) = (
            profile.transpose()?,
            self.work(search, shards, views.progress)?,
        );
        Ok(match profile {
            Some(entries) => Outcome::Profiled(Box::new(outcome), entries),
            None => outcome,
        })
    }

    fn work(&self, search: Search<'_>, shards: usize, progress: f64) -> Result<Outcome> {
        Ok(Outcome::Complete(match &self.work {
            Work::Lookup(lookup) => lookup.run(search)?,
            Work::Aggregation(aggregation) => return aggregation.run(search),
            Work::Hybrid(hybrid) => return hybrid.run(search),
            Work::Spelling(spelling) => spelling.run(search)?,
            &Work::Explanation { query, has_lines } => {
                // Parties have nothing to add.
                search.exchange.collect(true, |_, _| Ok(()))?;
                let query = grammar::parse(query, search.options)?;
                let mut lines =
                    explanation::lines(search.options.definition, &query, search.allowance)?;
                lines.push(String::new());
                match has_lines {
                    true => Answer::Array(lines.into_iter().map(bulk).collect()),
                    false => bulk(lines.join("\n")),
                }
            }
            Work::Tags(field) => info::tags(search, field)?,
            Work::Info => info::info(search, shards, progress)?,
        }))
    }
}
