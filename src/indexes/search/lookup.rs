//! FT.SEARCH.

use super::cell::{self, Cell, answer_bytes};
use super::clauses::bound;
use super::definition::Definition;
use super::document::{Form, Source};
use super::error::{Error, QUERY_TOO_LARGE, Result, at_most, shown};
use super::grammar;
use super::highlighting::{Marker, Style, Styles, marked};
use super::limits::ROWS_MAX;
use super::loading::{self, Loader, Wanted};
use super::options::Options;
use super::origin::{Origin, Projection};
use super::query::{Kind, Node, Probe, Query};
use super::ranking::{Demand, Order, Ranked, Ranking, Search};
use super::results::{COLUMNS, Entry, bulk, table};
use super::schema::{Field, Flag};
use super::text;
use super::words::{Words, keyword};
use crate::json::answer::Answer;
use crate::wire::number::general;

/// Its arguments, besides the [`Options`].
#[derive(Default)]
pub(super) struct Lookup<'a> {
    pub(super) query: &'a [u8],
    /// `None`: the whole document.
    returned: Option<Vec<Wanted<'a>>>,
    /// The name, and whether it descends.
    sort: Option<(&'a [u8], bool)>,
    offset: usize,
    count: usize,
    has_content: bool,
    has_scores: bool,
    has_payloads: bool,
    has_sort_keys: bool,
    styles: Styles<'a>,
}

/// The loaders of a row.
struct Columns<'c> {
    projection: Projection<'c>,
    content: Vec<Column<'c>>,
    payload: Option<usize>,
    /// The language of the document, if its texts are marked.
    language: Option<usize>,
}

/// A value of the content.
struct Column<'c> {
    name: &'c [u8],
    /// The field or the path that it shows.
    source: &'c [u8],
    /// Its position in the projection.
    at: usize,
}

/// The field of the schema with a name, or else the first text that has it as its identifier.
fn field_of<'d>(definition: &'d Definition, source: &[u8]) -> Option<&'d Field> {
    let is_text = |it: &&Field| it.identifier == source && it.mask() > 0;
    let named = definition.field(source).map(|it| it.1);
    named.or_else(|| definition.fields.iter().find(is_text))
}

/// The arguments of FILTER or GEOFILTER.
fn filter(options: &Options<'_>, option: &str, words: &mut Words<'_>) -> Result<Node> {
    let name = words.word(option)?;
    match options
        .definition
        .field(name)
        .filter(|it| !it.1.is(Flag::NoIndex))
        .map(|(at, it)| (at, option, it.kind.name()))
    {
        Some((at, "FILTER", "NUMERIC")) => Ok(Kind::Range(
            at,
            (bound(words.word(option)?)?, bound(words.word(option)?)?),
        )
        .into()),
        Some((at, "GEOFILTER", "GEO")) => Node::near(
            at,
            [
                words.number(option)?,
                words.number(option)?,
                words.number(option)?,
            ],
            words.word(option)?,
        ),
        _ => Err(Error::new(
            "QUERY_BAD",
            format_args!("Unknown Field '{}' for {option}", shown(name)),
        )),
    }
}

impl<'a> Lookup<'a> {
    pub(super) fn parse(options: &mut Options<'a>, mut words: Words<'a>) -> Result<Lookup<'a>> {
        let mut own = Lookup {
            query: words.word("FT.SEARCH")?,
            count: 10,
            has_content: true,
            ..Lookup::default()
        };
        while let Some(word) = words.take() {
            let option = &keyword(word)[..];
            match option {
                "NOCONTENT" => own.has_content = false,
                "WITHSCORES" => own.has_scores = true,
                "WITHPAYLOADS" => own.has_payloads = true,
                "WITHSORTKEYS" => own.has_sort_keys = true,
                "RETURN" => own.returned = Some(loading::wanted(words.counted(option)?, |it| it)?),
                "SORTBY" if own.sort.is_some() => {
                    return Err(Error::arguments("Multiple SORTBY steps are not allowed"));
                }
                "SORTBY" => {
                    own.sort = Some((
                        loading::bare(words.word(option)?),
                        !words.has("ASC") && words.has("DESC"),
                    ));
                }
                "LIMIT" => {
                    own.offset = at_most("OFFSET", words.number(option)?, ROWS_MAX)?;
                    own.count = at_most(option, words.number(option)?, ROWS_MAX)?;
                }
                "HIGHLIGHT" | "SUMMARIZE" => own.styles.parse(option, &mut words)?,
                "FILTER" | "GEOFILTER" => {
                    options.filters.push(filter(options, option, &mut words)?);
                }
                _ => options.parse(word, &mut words)?,
            }
        }
        own.has_content &= own.returned.as_ref().is_none_or(|it| !it.is_empty());
        let is_known = |name: &&[u8]| {
            let mut returned = own.returned.iter().flatten();
            field_of(options.definition, name).is_some() || returned.any(|it| it.1 == *name)
        };
        let unknown = own.styles.names().find(|it| !is_known(it));
        unknown.map_or(Ok(own), |it| Err(loading::no_property(it)))
    }

    /// The style of a column, and whether its field has stems.
    fn style(
        &self,
        definition: &Definition,
        source: &[u8],
        name: &[u8],
    ) -> Option<(Style<'a>, bool)> {
        if self.styles.is_empty() {
            return None;
        }
        let field = field_of(definition, source);
        let names = [name, source, field.map_or(name, |it| &it.name)];
        let style = self
            .styles
            .of(&names, field.is_some_and(|it| it.mask() > 0))?;
        Some((style, field.is_none_or(|it| !it.is(Flag::NoStem))))
    }

    pub(super) fn run(&self, search: Search<'a>) -> Result<Answer> {
        let options = search.options;
        let query = grammar::parse(self.query, options)?;
        let distances = loading::distances(options.definition, &query)?;
        let order = match self.sort {
            Some((name, is_descending)) => match distances.iter().find(|it| it.0 == name) {
                Some(it) => Order {
                    by: Loader::Distance(it.1),
                    is_descending,
                },
                None => Order {
                    by: Loader::sort_key(options, name)?,
                    is_descending,
                },
            },
            None => Order::of(Loader::Score),
        };
        let mut columns = self.columns(options, &distances)?;
        let Ranking { total, first, .. } =
            self.find(search, &query, order, &mut columns.projection)?;
        let marker = (!self.styles.is_empty())
            .then(|| Marker::new(options.definition, &query.root, search.allowance));
        let rows = (first.into_iter()).map(|it| self.row(search, (&columns, marker.as_ref()), it));
        Ok(table(
            total,
            rows.collect::<Result<Vec<_>>>()?.into_iter(),
            options.is_resp3,
            options.is_expanded,
        ))
    }

    /// The matches of the rows.
    fn find<'c>(
        &self,
        search: Search<'a>,
        query: &Query,
        order: Order<'c>,
        projection: &mut Projection<'c>,
    ) -> Result<Ranking<'a>> {
        let count = self.offset + self.count;
        let needs_scores = count > 0 && (self.has_scores || matches!(order.by, Loader::Score));
        let Some(nearest) = &query.nearest else {
            let demand = Demand::first(&query.root, order, count, needs_scores);
            return search.page(demand, self.offset, projection);
        };
        let by = projection.add(order.by);
        let [mut all] = search.find(
            &[Demand::nearest(&query.root, nearest, needs_scores)],
            projection,
        )?;
        for (origin, key) in &mut all.first {
            *key = projection.load(by, origin)?;
            search.allowance.keep(key.as_ref().map_or(0, Cell::bytes))?;
        }
        // Ties keep the order of their distances.
        all.first.sort_by(|one, other| {
            cell::order(one.1.as_ref(), other.1.as_ref(), order.is_descending)
        });
        all.first.truncate(count);
        all.first.drain(..self.offset.min(all.first.len()));
        Ok(all)
    }

    /// The distances, the sorted field, and then the others.
    fn columns<'c>(
        &'c self,
        options: &'c Options<'_>,
        distances: &[(&'c [u8], &'c Probe)],
    ) -> Result<Columns<'c>> {
        let (definition, sorted) = (options.definition, self.sort.map(|it| it.0));
        let first = || distances.iter().map(|it| it.0).chain(sorted);
        // The text of a whole document cannot be marked, so the marked fields follow it.
        let names = definition.fields.iter().map(|it| &it.name[..]);
        let marked =
            names.filter(|it| definition.is_json && self.style(definition, it, it).is_some());
        let whole = || {
            first()
                .chain(definition.is_json.then_some(&b"$"[..]))
                .chain(marked)
                .map(|it| (it, it))
                .collect()
        };
        let (mut wanted, mut all) = (
            self.returned.clone().unwrap_or_else(whole),
            Vec::<(Wanted<'_>, Loader<'_>)>::new(),
        );
        wanted.sort_by_cached_key(|(_, name)| first().take_while(|it| it != name).count());
        for (source, name) in wanted {
            let form = self
                .style(definition, source, name)
                .map_or(options.form(), |_| Form::Expanded);
            let mut loader = match distances.iter().find(|it| it.0 == source) {
                _ if all.iter().any(|it| it.0.1 == name) => continue,
                Some(it) => Loader::Distance(it.1),
                None => Loader::stored(definition, source, form)?,
            };
            if let Loader::Stored(source, _) = &mut loader {
                source.is_numeric &= self.returned.is_some();
            }
            all.push(((source, name), loader));
        }
        let mut projection = Projection::default();
        projection.has_fields = self.has_content && self.returned.is_none();
        all.retain(|_| self.has_content);
        let language = definition
            .language_field
            .as_ref()
            .filter(|_| !self.styles.is_empty());
        let language = language.and_then(|it| Source::new(definition, it).ok());
        let content = all.into_iter().map(|((source, name), loader)| Column {
            name,
            source,
            at: projection.add(loader),
        });
        Ok(Columns {
            content: content.collect(),
            language: language.map(|it| projection.add(Loader::Stored(it, Form::First))),
            payload: self
                .has_payloads
                .then(|| projection.add(Loader::Payload(definition))),
            projection,
        })
    }

    fn row(
        &self,
        search: Search<'_>,
        (columns, marker): (&Columns<'_>, Option<&Marker<'_>>),
        (found, key): Ranked<'_>,
    ) -> Result<Entry> {
        let (options, mut row) = (search.options, vec![("id", bulk(found.key()))]);
        options.note_returned(found.key());
        row.extend(
            self.has_scores
                .then_some(("score", Answer::Double(found.score()))),
        );
        if let Some(at) = columns.payload {
            let payload = columns.projection.load(at, &found)?;
            row.push(("payload", payload.unwrap_or(Cell::Null).into_answer(false)));
        }
        row.extend(self.has_sort_keys.then(|| match self.sort.and(key) {
            Some(Cell::Number(value)) => ("sortkey", bulk(format!("#{}", general(value, 17)))),
            key => (
                "sortkey",
                key.map_or(Answer::Nil, |it| bulk([b"$", &it.to_text()[..]].concat())),
            ),
        }));
        search
            .allowance
            .keep(row.iter().map(|it| 4 * answer_bytes(&it.1)).sum())?;
        if self.has_content {
            row.push((COLUMNS, self.content(search, (columns, marker), &found)?));
        }
        Ok(row)
    }

    fn content(
        &self,
        search: Search<'_>,
        (columns, marker): (&Columns<'_>, Option<&Marker<'_>>),
        found: &Origin<'_>,
    ) -> Result<Answer> {
        let (definition, projection) = (search.options.definition, &columns.projection);
        let language = match columns.language.map(|at| projection.load(at, found)) {
            Some(Err(error)) if error.is_unreadable() || error == QUERY_TOO_LARGE => {
                return Err(error);
            }
            loaded => loaded.and_then(|it| it.ok()?),
        };
        let language = language.and_then(|it| text::language(&it.to_text()).ok());
        let mut values = Vec::new();
        let mut add = |source: &[u8], name: &[u8], mut value: Cell| {
            if let Some(marker) = marker
                && let Some((style, has_stems)) = self.style(definition, source, name)
            {
                let language = has_stems.then(|| language.unwrap_or(definition.language));
                let mark = |text: &[u8]| marker.apply(text, style, language);
                value = marked(value, search.options.form(), &mark)?;
            }
            let bytes = size_of::<Answer>() + name.len() + value.bytes();
            values.extend([bulk(name), value.into_answer(search.options.is_expanded)]);
            search.allowance.keep(bytes)
        };
        for &Column { name, source, at } in &columns.content {
            let value = projection.load(at, found)?;
            value.map_or(Ok(()), |value| add(source, name, value))?;
        }
        projection.each_field(found, |name, value| {
            if !definition.hides(name) && columns.content.iter().all(|it| it.name != name) {
                add(name, name, Cell::Text(value.to_vec()))?;
            }
            Ok(())
        })?;
        Ok(Answer::Map(values))
    }
}
