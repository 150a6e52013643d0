//! FT.PROFILE: before the query itself, each of its nodes runs alone. The figures are sums over all shards.

use std::time::Instant;

use super::error::{MALFORMED, Result};
use super::explanation::{head, is_expansion};
use super::grammar;
use super::matching::Matcher;
use super::query::{Kind, Node};
use super::ranking::Search;
use super::results::{Entry, bulk, map};
use super::words::Words;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, encoded};
use crate::json::answer::Answer::{self, Array, Double, Integer, Simple};

/// About the bytes of a node in the reply, besides its text.
const NODE_BYTES: usize = 512;

/// Its own arguments.
#[derive(Clone, Copy)]
pub(super) struct Profile {
    /// Whether a word is one node with its stems and synonyms.
    is_limited: bool,
}

/// What a node has done.
struct Figures {
    matches: u64,
    milliseconds: f64,
}
encoded!(struct Figures { matches, milliseconds });

#[expect(
    clippy::disallowed_methods,
    reason = "the times are only reported, and CPU time is too coarse for them"
)]
fn now() -> Instant {
    Instant::now()
}

fn kind(node: &Node) -> &'static str {
    match &node.kind {
        Kind::All => "WILDCARD",
        Kind::Term { tags: None, .. } => "TEXT",
        Kind::Term { .. } => "TAG",
        Kind::Range(..) => "NUMERIC",
        Kind::Near(..) => "GEO",
        Kind::Missing(_) => "MISSING",
        Kind::Similar(_) => "VECTOR",
        Kind::Keys(_) => "ID-LIST",
        Kind::And(..) => "INTERSECT",
        Kind::Or(all) if all.is_empty() => "EMPTY",
        Kind::Or(_) => "UNION",
        Kind::Not(_) => "NOT",
        Kind::Optional(_) => "OPTIONAL",
    }
}

impl Profile {
    /// Parses the words up to `QUERY`. Returns the name of the command that follows.
    pub(super) fn parse(words: &mut Words<'_>) -> Result<(Profile, String)> {
        let verb = words.one_of("FT.PROFILE", &["SEARCH", "AGGREGATE", "HYBRID"])?;
        let is_limited = words.has("LIMITED");
        words.one_of("FT.PROFILE, which needs QUERY", &["QUERY"])?;
        Ok((Profile { is_limited }, format!("FT.{verb}")))
    }

    fn children(self, node: &Node) -> &[Node] {
        match self.is_limited && is_expansion(node) {
            true => &[],
            false => node.children(),
        }
    }

    fn measure(self, search: Search<'_>, node: &Node, all: &mut Vec<Figures>) -> Result<()> {
        let (since, mut matches) = (now(), 0);
        for part in search.parts {
            let matcher = Matcher::new(part, None, search.allowance);
            matches += matcher.run(node, None)?.len() as u64;
        }
        let time = since.elapsed();
        all.push(Figures {
            matches,
            milliseconds: 1e3 * time.as_secs_f64(),
        });
        (self.children(node).iter()).try_for_each(|it| self.measure(search, it, all))
    }

    fn show(self, search: Search<'_>, node: &Node, all: &mut &[Figures]) -> Result<Answer> {
        let figures = all.split_off_first().ok_or(MALFORMED)?;
        let mut entries = vec![("Type", Simple(kind(node)))];
        let children = self.children(node);
        let word = node.children().first().unwrap_or(node);
        let term = (children.is_empty()).then(|| head(search.options.definition, word));
        (search.allowance).keep(NODE_BYTES + term.as_ref().map_or(0, String::len))?;
        entries.extend(term.map(|it| ("Term", bulk(it))));
        entries.extend([
            ("Time", Double(figures.milliseconds)),
            (
                "Number of reading operations",
                Integer(figures.matches.cast_signed()),
            ),
        ]);
        if !children.is_empty() {
            let shown = children.iter().map(|it| self.show(search, it, all));
            entries.push(("Child iterators", Array(shown.collect::<Result<_>>()?)));
        }
        Ok(map(entries))
    }

    /// The entries of the profile of a query. Parties get none.
    pub(super) fn run(self, search: Search<'_>, query: &[u8]) -> Result<Entry> {
        // The figures are no part of the next question: a transaction must ask the same ones in each of its runs.
        if search.exchange.agreed::<bool>()?.is_some() {
            return Ok(Vec::new());
        }
        let (since, mut own) = (now(), Vec::new());
        let root = grammar::parse(query, search.options)?.root;
        let parsing = since.elapsed();
        self.measure(search, &root, &mut own)?;
        let all = search.exchange.collect(own, |all, other| {
            for (sum, more) in all.iter_mut().zip(other) {
                sum.matches = sum.matches.saturating_add(more.matches);
                sum.milliseconds += more.milliseconds;
            }
            Ok(())
        })?;
        search.exchange.announce(&true);
        let matches = Integer(all[0].matches.cast_signed());
        let source = map([("Type", Simple("Index")), ("Results processed", matches)]);
        Ok(vec![
            ("Parsing time", Double(1e3 * parsing.as_secs_f64())),
            ("Warning", Array(vec![Simple("None")])),
            (
                "Iterators profile",
                self.show(search, &root, &mut &all[..])?,
            ),
            ("Result processors profile", Array(vec![source])),
        ])
    }
}

/// The reply to FT.PROFILE, from that of its query, the entries of its profile, and the time of the request.
pub fn reply(results: Answer, entries: Entry, milliseconds: f64, is_resp3: bool) -> Answer {
    let total = ("Total profile time", Double(milliseconds));
    let profile = map([
        (
            "Shards",
            Array(vec![map([total].into_iter().chain(entries))]),
        ),
        ("Coordinator", map([])),
    ]);
    match is_resp3 {
        true => map([("Results", results), ("Profile", profile)]),
        false => Array(vec![results, profile]),
    }
}
