//! FT.HYBRID: fuses the best matches of a text query with the nearest vectors, and continues like an aggregation.

use std::collections::BTreeMap;

use super::cell::Cell;
use super::error::{Error, Result, shown};
use super::grammar;
use super::limits::ROWS_MAX;
use super::loading::Loader;
use super::options::Options;
use super::pipeline::{Pipeline, Row};
use super::plan::Plan;
use super::query::{Probe, Query};
use super::ranking::{Demand, Order, Ranking, Search};
use super::results::{Outcome, Paging};
use super::schema::Type;
use super::steps::{Step, Steps};
use super::vector::Hints;
use super::words::{Words, keyword, number};
use crate::json::answer::Answer;

const YIELD: &str = "YIELD_SCORE_AS";

#[derive(Clone, Copy)]
enum Fusion {
    /// Each list adds 1 / (this constant + the rank).
    Ranks(f64),
    /// The factors of the score and of the similarity.
    Linear([f64; 2]),
}

/// Its arguments, besides the [`Options`].
pub(super) struct Hybrid<'a> {
    pub(super) query: &'a [u8],
    field: &'a [u8],
    parameter: &'a [u8],
    filter: &'a [u8],
    /// The most vectors, and their greatest distance.
    reach: (usize, f64),
    hints: Hints,
    fusion: Fusion,
    /// The most rows of each list.
    window: usize,
    /// The columns with the score of the text, the similarity, and the fused score.
    names: [Option<&'a [u8]>; 3],
    steps: Steps<'a>,
    pub(super) paging: Paging,
}

fn prefixed<'a>(word: &'a [u8], sign: &[u8], reason: &str) -> Result<&'a [u8]> {
    word.strip_prefix(sign).ok_or_else(|| Error::syntax(reason))
}

fn without_vectors<'a>(text: &'a [u8], options: &Options<'a>) -> Result<Query> {
    let query = Some(grammar::parse(text, options)?).filter(|it| it.probes().next().is_none());
    query.ok_or_else(|| {
        Error::new(
            "VECTOR_NOT_ALLOWED",
            "Vector expressions are not allowed in the queries of FT.HYBRID",
        )
    })
}

impl<'a> Hybrid<'a> {
    pub(super) fn parse(options: &mut Options<'a>, mut words: Words<'a>) -> Result<Hybrid<'a>> {
        (options.dialect, options.scoring.counts_tags) = (2, false);
        words.has("2");
        let (query, mut name) = (
            words
                .after("SEARCH")?
                .ok_or_else(|| Error::syntax("SEARCH keyword is required"))?,
            None,
        );
        while !words.has("VSIM") {
            match words.one_of("SEARCH, which VSIM must follow", &["SCORER", YIELD])? {
                YIELD => name = Some(words.word(YIELD)?),
                option => options.parse(option.as_bytes(), &mut words)?,
            }
        }
        let mut own = Hybrid {
            query,
            field: prefixed(
                words.word("VSIM")?,
                b"@",
                "Missing @ prefix for vector field name",
            )?,
            parameter: prefixed(
                words.word("VSIM")?,
                b"$",
                "Invalid vector argument, expected a parameter name starting with $",
            )?,
            filter: b"*",
            reach: (10, f64::INFINITY),
            fusion: Fusion::Ranks(60.0),
            window: 20,
            hints: Hints::default(),
            names: [name, None, None],
            steps: Steps::default(),
            paging: Paging::default(),
        };
        own.parse_vector(&mut words)?;
        let (mut is_limited, is_load) = (true, |it: &Step<'_>| {
            matches!(it, Step::Load(_) | Step::LoadAll)
        });
        while let Some(word) = words.take() {
            match keyword(word).as_str() {
                "COMBINE" => own.parse_fusion(&mut words)?,
                "NOSORT" => is_limited = false,
                option if own.paging.parse(option, &mut words)? => {}
                "PARAMS" | "TIMEOUT" | "ALLOWPARTIAL" | "IGNOREACCENTS" | "FORMAT"
                | "EXPLAINSCORE" => {
                    options.parse(word, &mut words)?;
                }
                option if own.steps.parse(option, &mut words)? => {}
                _ => return Err(Error::unknown(word)),
            }
        }
        match own.paging.0 {
            Some(_) if !own.steps.0.iter().all(is_load) => {
                return Err(Error::unsupported(
                    "FT.HYBRID WITHCURSOR with other steps than LOAD",
                ));
            }
            None if is_limited => _ = own.steps.arrangement(),
            _ => {}
        }
        own.steps.0.sort_by_key(|it| !is_load(it));
        Ok(own)
    }

    fn parse_vector(&mut self, words: &mut Words<'a>) -> Result<()> {
        if let Some((method, needed)) = [("KNN", "K"), ("RANGE", "RADIUS")]
            .into_iter()
            .find(|it| words.has(it.0))
        {
            let (mut own, mut reach) = (words.counted(method)?, None);
            while let Some(word) = own.take() {
                match (method, keyword(word).as_str()) {
                    ("KNN", "K") => reach = Some((own.within(needed, 1..)?, f64::INFINITY)),
                    ("RANGE", "RADIUS") => reach = Some((usize::MAX, own.within(needed, 0.0..)?)),
                    (_, YIELD) => self.names[1] = Some(own.word(YIELD)?),
                    _ => self.hints.set(word, own.word(method)?)?,
                }
            }
            self.reach = reach.ok_or_else(|| {
                Error::arguments(format_args!("Missing required argument {needed}"))
            })?;
        }
        if words.has("FILTER") {
            let is_counted = words
                .0
                .first()
                .is_some_and(|it| number::<usize>(it).is_some());
            let mut own = if is_counted {
                words.counted("FILTER")?
            } else {
                Words(words.0.split_off(..1).unwrap_or_default())
            };
            self.filter = own.word("FILTER")?;
            while let Some(word) = own.take() {
                self.hints.set(word, own.word("FILTER")?)?;
            }
        }
        self.names[1] = words.after(YIELD)?.or(self.names[1]);
        Ok(())
    }

    fn parse_fusion(&mut self, words: &mut Words<'a>) -> Result<()> {
        let method = words.one_of("COMBINE", &["RRF", "LINEAR"])?;
        let (mut own, mut factors) = (words.counted(method)?, [None; 2]);
        while let Some(word) = own.take() {
            let option = &keyword(word)[..];
            match (method, option) {
                (_, "WINDOW") => self.window = own.within(option, 1..=ROWS_MAX)?,
                (_, YIELD) => self.names[2] = Some(own.word(option)?),
                ("RRF", "CONSTANT") => self.fusion = Fusion::Ranks(own.within(option, 0.0..)?),
                ("LINEAR", "ALPHA" | "BETA") => {
                    factors[usize::from(option == "BETA")] = Some(own.number(option)?);
                }
                _ => return Err(Error::unknown(word)),
            }
        }
        self.names[2] = words.after(YIELD)?.or(self.names[2]);
        self.fusion = match (method, factors) {
            ("RRF", _) => self.fusion,
            (_, [None, None]) => Fusion::Linear([0.3, 0.7]),
            (_, [Some(alpha), Some(beta)]) => Fusion::Linear([alpha, beta]),
            _ => return Err(Error::syntax("Missing value for ALPHA or BETA")),
        };
        Ok(())
    }

    /// The vector to compare with, and whether its distance is Euclidean.
    fn probe(&self, options: &Options<'a>) -> Result<(Probe, bool)> {
        let definition = options.definition;
        let (at, field) = definition
            .field(self.field)
            .ok_or_else(|| Error::syntax(format_args!("Unknown field `{}`", shown(self.field))))?;
        options.require(at)?;
        let mut probe = Probe::new(definition, at, options.parameter(self.parameter)?)?;
        probe.radius = self.reach.1;
        probe.hints = self.hints.or(probe.hints);
        Ok((
            probe,
            matches!(&field.kind, Type::Vector(it) if it.metric == "L2"),
        ))
    }

    /// The best and the nearest matches in one list, the best row first. The cells are the named scores.
    fn fused(&self, lists: [Ranking<'a>; 2], is_euclidean: bool) -> Vec<Row<'a>> {
        let mut all = BTreeMap::new();
        for (side, list) in lists.into_iter().enumerate() {
            for (rank, (found, distance)) in (1u32..).zip(list.first) {
                let score = match distance
                    .and_then(|it| it.to_number())
                    .filter(|it| !it.is_nan())
                {
                    _ if side == 0 => found.score(),
                    Some(distance) if is_euclidean => 1.0 / (1.0 + distance),
                    Some(distance) => (2.0 - distance) / 2.0,
                    None => 0.0,
                };
                let (origin, scores) = all
                    .entry(found.key().to_vec())
                    .or_insert((found, [None; 3]));
                let share = match self.fusion {
                    _ if self.paging.0.is_some() => score,
                    Fusion::Ranks(constant) => 1.0 / (constant + f64::from(rank)),
                    Fusion::Linear(factors) => factors[side] * score,
                };
                origin.set_score(scores[2].unwrap_or(0.0) + share);
                (scores[side], scores[2]) = (Some(score), Some(origin.score()));
            }
        }
        let mut all = Vec::from_iter(all.into_values());
        all.sort_by(|one, other| other.0.score().total_cmp(&one.0.score()));
        let cells = |scores: [Option<f64>; 3]| {
            self.names
                .iter()
                .zip(scores)
                .filter(|it| it.0.is_some())
                .map(|it| it.1.map(Cell::Number))
        };
        all.into_iter()
            .map(|it| Row {
                origin: Some(it.0),
                cells: cells(it.1).collect(),
            })
            .collect()
    }

    pub(super) fn run(&self, search: Search<'a>) -> Result<Outcome> {
        let query = without_vectors(self.query, search.options)?;
        let (probe, is_euclidean) = self.probe(search.options)?;
        let filter = without_vectors(self.filter, search.options)?;
        let names = self.names.iter().flatten().map(|it| it.to_vec());
        let mut plan = Plan::new(search.options, names.collect());
        if !matches!(self.steps.0.first(), Some(Step::Load(_) | Step::LoadAll)) {
            plan.load(b"__key", Loader::Key)?;
            plan.load(self.names[2].unwrap_or(b"__score"), Loader::Score)?;
        }
        for step in &self.steps.0 {
            if let Step::Load(wanted) = step
                && let Some((_, name)) = wanted.iter().find(|it| it.0 == b"__score")
            {
                plan.load(name, Loader::Score)?;
            }
            plan.add(step)?;
        }
        let nearest = (self.reach.0.min(self.window), probe);
        let demands = [
            Demand::first(&query.root, Order::of(Loader::Score), self.window, true),
            Demand::nearest(&filter.root, &nearest, false),
        ];
        let [best, nearest] = search.find(&demands, &plan.projection)?;
        let rows_of = |lists| Pipeline::run(search, &plan, self.fused(lists, is_euclidean), false);
        // As in Redis, each list gets a cursor with its own scores.
        if self.paging.0.is_some() {
            let sides = [
                rows_of([best, Ranking::default()])?,
                rows_of([Ranking::default(), nearest])?,
            ];
            return Ok(Outcome::Cursors(Box::new(
                sides.map(|it| self.paging.cursor(it, search.options.is_expanded)),
            )));
        }
        let (total, rows) = rows_of([best, nearest])?;
        Ok(Outcome::Timed(vec![
            Answer::Simple("total_results"),
            Answer::Integer(total as i64),
            Answer::Simple("results"),
            Answer::Array(rows),
            Answer::Simple("warnings"),
            Answer::Array(Vec::new()),
            Answer::Simple("execution_time"),
        ]))
    }
}
