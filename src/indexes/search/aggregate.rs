//! FT.AGGREGATE. Its rows begin in the order of their keys, or after KNN in that of their distances.

use super::error::{QUERY_TOO_LARGE, Result};
use super::grammar;
use super::loading::{self, Loader};
use super::manner::Manner;
use super::options::Options;
use super::pipeline::{Pipeline, Row};
use super::plan::Plan;
use super::ranking::{Demand, Search};
use super::results::{Outcome, Paging};
use super::steps::{Step, Steps};
use super::words::{Words, keyword};

/// Its arguments, besides the [`Options`].
#[derive(Default)]
pub(super) struct Aggregation<'a> {
    pub(super) query: &'a [u8],
    steps: Steps<'a>,
    has_scores: bool,
    pub(super) paging: Paging,
}

impl<'a> Aggregation<'a> {
    pub(super) fn parse(
        options: &mut Options<'a>,
        mut words: Words<'a>,
    ) -> Result<Aggregation<'a>> {
        let mut own = Aggregation {
            query: words.word("FT.AGGREGATE")?,
            ..Aggregation::default()
        };
        while let Some(word) = words.take() {
            let option = &keyword(word)[..];
            match option {
                "ADDSCORES" => own.has_scores = true,
                _ if own.paging.parse(option, &mut words)? => {}
                _ if own.steps.parse(option, &mut words)? => {}
                _ => options.parse(word, &mut words)?,
            }
        }
        Ok(own)
    }

    /// Whether it has a cursor whose rows are documents, and the steps before the first `SORTBY` or `LIMIT` decide on
    /// them and their order.
    pub(super) fn can_list(&self) -> bool {
        let mut is_arranged = false;
        let fits = |step: &Step<'_>| match step {
            Step::Group(..) => false,
            Step::Filter(_) => !is_arranged,
            Step::Arrange(it) => !std::mem::replace(&mut is_arranged, true) || it.keys.is_empty(),
            Step::Load(_) | Step::LoadAll | Step::Apply(..) => true,
        };
        self.paging.0.is_some() && self.steps.0.iter().all(fits)
    }

    pub(super) fn run(&self, search: Search<'a>) -> Result<Outcome> {
        let options = search.options;
        let query = grammar::parse(self.query, options)?;
        let mut plan = Plan::new(options, Vec::new());
        for (name, probe) in loading::distances(options.definition, &query)? {
            plan.load(name, Loader::Distance(probe))?;
        }
        if self.has_scores {
            plan.load(b"__score", Loader::Score)?;
        }
        self.steps.0.iter().try_for_each(|it| plan.add(it))?;
        let row = |origin| Row {
            origin: Some(origin),
            cells: Vec::new(),
        };
        let [found] = match (&query.nearest, options.manner) {
            (_, Manner::Page(keys)) => {
                let rows = search.fetch(keys, &plan.projection)?.into_iter().map(row);
                return Pipeline::compute(search, &plan, rows.collect()).map(Outcome::Page);
            }
            // The coordinator runs all its steps, so it needs the content.
            (Some(_), Manner::Listing) => return Err(QUERY_TOO_LARGE),
            (Some(nearest), _) => search.find(
                &[Demand::nearest(&query.root, nearest, self.has_scores)],
                &plan.projection,
            )?,
            (None, _) => [search.own(&query.root, self.has_scores)?],
        };
        let rows = found.first.into_iter().map(|it| row(it.0)).collect();
        if matches!(options.manner, Manner::Listing) {
            let keys = Pipeline::list(search, &plan, rows)?;
            return Ok(Outcome::Cursor(
                self.paging.listing(keys, options.is_expanded),
            ));
        }
        let rows = Pipeline::run(search, &plan, rows, query.nearest.is_none())?;
        let mut cursor = self.paging.cursor(rows, options.is_expanded);
        Ok(match self.paging.0 {
            Some(_) => Outcome::Cursor(cursor),
            None => Outcome::Complete(cursor.read(options.is_resp3)),
        })
    }
}
