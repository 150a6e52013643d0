//! FT.AGGREGATE. Its rows begin in the order of their keys, or after KNN in that of their distances.

use super::error::Result;
use super::grammar;
use super::loading::{self, Loader};
use super::options::Options;
use super::pipeline::{Pipeline, Row};
use super::plan::Plan;
use super::ranking::{Demand, Search};
use super::results::{Outcome, Paging};
use super::steps::Steps;
use super::words::{Words, keyword};

/// Its arguments, besides the [`Options`].
#[derive(Default)]
pub(super) struct Aggregation<'a> {
    query: &'a [u8],
    steps: Steps<'a>,
    has_scores: bool,
    paging: Paging,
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
        let [found] = match &query.nearest {
            Some(nearest) => search.find(
                &[Demand::nearest(&query.root, nearest, self.has_scores)],
                &plan.projection,
            )?,
            None => [search.own(&query.root, self.has_scores)?],
        };
        let rows = found.first.into_iter().map(|it| Row {
            origin: Some(it.0),
            cells: Vec::new(),
        });
        let rows = Pipeline::run(search, &plan, rows.collect(), query.nearest.is_none())?;
        let mut cursor = self.paging.cursor(rows, options.is_expanded);
        Ok(match self.paging.0 {
            Some(_) => Outcome::Cursor(cursor),
            None => Outcome::Complete(cursor.read(options.is_resp3)),
        })
    }
}
