//! Decides the kinds of the columns of a table, from their profiles and from the query.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};

use super::conversion::{Conversions, Reading};
use super::form::Patterns;
use super::kind::Kind;
use super::naming;
use super::options::{Format, Options};
use super::profile::Profile;
use super::values::{Notation, Order, Precision, Width};
use crate::misfit::Tables;
use crate::schema::fold;
use crate::syntax::uses::{Role, Usage, Uses};

/// What is known about the files of a table, besides their values.
pub struct Circumstances {
    pub format: Format,
    /// The delimiter of each CSV file.
    pub delimiters: Vec<u8>,
    /// The table if the profiles are those of a sample.
    pub sampled: Tables,
    /// The patterns that only some tables of a union have.
    pub mixed: Patterns,
}

/// Decides the kinds of the columns of a table.
pub struct Chooser<'a> {
    options: &'a Options,
    uses: &'a Uses,
    files: Circumstances,
    /// The notation and the order that other columns reveal.
    notation: Option<Notation>,
    order: Option<Order>,
    /// Whether a column is named as latitudes are.
    has_latitudes: bool,
    /// The error if the result would depend on a guess. Only all rows can confirm it.
    pub ambiguity: Option<String>,
    /// Why columns with which the query computes are text.
    pub obstacles: Vec<String>,
    pub conversions: Conversions,
    /// Those of the dates that the query sorts as texts after a union.
    pub patterns: Patterns,
}

/// Where a column is converted to its kind.
#[derive(PartialEq)]
enum Extent {
    Always,
    /// If the query computes with it. The values may be something else, such as versions.
    IfComputed,
    /// Where the query compares it. The values are returned as they are written.
    InComparisons,
}

/// Why a column is text.
enum Reason {
    /// Its values have two readings: the message.
    Ambiguity(String),
    /// It has this, which is not a number.
    Text(String),
}

/// A kind, its extent, and a note if the values are not written as programs do.
type Candidate = (Kind, Extent, Option<&'static str>);

/// The reading that at least one column requires and none contradicts.
fn evidence<T: PartialEq>(mut readings: impl Iterator<Item = T>) -> Option<T> {
    let first = readings.next()?;
    readings.all(|it| it == first).then_some(first)
}

/// Whether the name of a column indicates that its numbers with a point are versions.
fn has_versions(name: &str, profile: &Profile) -> bool {
    let are_numbers = profile.numbers[Notation::Plain as usize].is_some();
    are_numbers && profile.fractions > 1 && !profile.has_literals && naming::has_versions(name)
}

impl<'a> Chooser<'a> {
    /// A chooser for a table with these columns.
    pub fn new(
        options: &'a Options,
        uses: &'a Uses,
        files: Circumstances,
        columns: &[(String, Profile)],
    ) -> Chooser<'a> {
        let notations = columns.iter().filter_map(|(_, it)| match it.numbers {
            [_, Some(_), None] => Some(Notation::Point),
            [_, None, Some(_)] => Some(Notation::Comma),
            _ => None,
        });
        let orders = columns.iter().filter_map(|(_, it)| match it.moments {
            [_, Some(_), None] => Some(Order::DayFirst),
            [_, None, Some(_)] => Some(Order::MonthFirst),
            _ => None,
        });
        Chooser {
            options,
            uses,
            files,
            notation: evidence(notations),
            order: evidence(orders),
            has_latitudes: columns.iter().any(|it| naming::has_latitudes(&it.0)),
            ambiguity: None,
            obstacles: Vec::new(),
            conversions: Conversions::default(),
            patterns: Patterns::new(),
        }
    }

    /// Whether decimal commas are unusual in these files: a value such as `1,2` may be a list.
    fn has_lists(&self) -> bool {
        self.files.format == Format::Json || self.files.delimiters.iter().all(|it| *it == b',')
    }

    /// The notation of a column of numbers; `None` if there are others.
    fn notation(&self, name: &str, profile: &Profile) -> Option<Result<Notation, String>> {
        if let Some(notation) = self.options.notation {
            return profile.numbers[notation as usize].map(|_| Ok(notation));
        }
        let doubt = |remedy: &str| {
            let example = profile.separated.as_deref().unwrap_or_default();
            Err(format!(
                "the numbers of the column {name}, such as {example}, have thousands or decimals: {remedy} the option \
                 decimal_separator='.' or decimal_separator=',' of read_csv or read_json"
            ))
        };
        let has_semicolons = self.files.delimiters.contains(&b';');
        let are_mixed = has_semicolons && self.files.delimiters.iter().any(|it| *it != b';');
        // A later row of another column may reveal decimal commas.
        let is_early = self.files.sampled != 0 && self.uses.of(name).is_computed;
        Some(
            match (profile.numbers.map(|it| it.is_some()), self.notation) {
                ([_, false, false], _) => return None,
                _ if are_mixed && profile.has_doubtful_file => {
                    doubt("read the files with semicolons separately, or use")
                }
                ([_, false, true], _) => Ok(Notation::Comma),
                ([is_plain, ..], _)
                    if profile.is_doubtful()
                        && profile.fractions & 1 == 0
                        && naming::has_coordinates(name, self.has_latitudes) =>
                {
                    Ok(if is_plain {
                        Notation::Plain
                    } else {
                        Notation::Comma
                    })
                }
                ([is_plain, ..], Some(Notation::Comma)) if profile.is_doubtful() => {
                    match is_plain && self.has_lists() {
                        true => doubt("use"),
                        false => Ok(Notation::Comma),
                    }
                }
                ([is_plain, ..], None)
                    if profile.is_doubtful() && (!is_plain || has_semicolons || is_early) =>
                {
                    doubt("use")
                }
                ([true, ..], _) => Ok(Notation::Plain),
                _ => Ok(Notation::Point),
            },
        )
    }

    /// The order of a column of dates; `None` if there are other values.
    fn order(&self, name: &str, profile: &Profile) -> Option<Result<Order, String>> {
        let example = profile.first.as_deref().unwrap_or_default();
        Some(match profile.moments.map(|it| it.is_some()) {
            [_, false, false] => return None,
            _ if self.options.date_formats.is_empty() && profile.may_begin_with_year() => Err(format!(
                "the dates of the column {name}, such as {example}, begin with the day or the year: use an option \
                 such as dateformat='%d/%m/%y' or dateformat='%y/%m/%d' of read_csv or read_json"
            )),
            [true, ..] => Ok(Order::Evident),
            [_, true, false] => Ok(Order::DayFirst),
            [_, false, true] => Ok(Order::MonthFirst),
            [_, true, true] => self.order.ok_or_else(|| {
                format!(
                    "the dates of the column {name}, such as {example}, begin with the day or the month: use the \
                     option dateformat='%d/%m/%Y' or dateformat='%m/%d/%Y' of read_csv or read_json"
                )
            }),
        })
    }

    /// The kind of a column without a declared type, and a note for `DESCRIBE`.
    pub fn detect(&mut self, name: &str, profile: &Profile) -> (Kind, String) {
        let has_texts = profile.has_scalars() || profile.mark.is_some();
        let kind = match (&profile.elements, &profile.fields) {
            _ if profile.is_irregular => Kind::Mixed,
            (None, None) => return self.detect_scalar(name, profile),
            (Some(elements), None) if !has_texts => {
                Kind::List(Box::new(self.detect(name, elements).0))
            }
            (None, Some(fields)) if !has_texts && !fields.all.is_empty() => {
                self.check_spellings(&fields.all, profile.count);
                let field =
                    |(name, it): &(String, Profile)| (name.clone(), self.detect(name, it).0);
                Kind::Struct(fields.all.iter().map(field).collect())
            }
            _ => Kind::Mixed,
        };
        let note = if kind == Kind::Mixed {
            "values of several types, as JSON"
        } else {
            ""
        };
        (kind, note.to_owned())
    }

    /// Reports a name in the query that stands for fields in several letter cases, if these may be one field: the
    /// `objects` are enough for each to have at most one of them.
    pub fn check_spellings(&mut self, fields: &[(String, Profile)], objects: u64) {
        let named: Vec<_> = fields
            .iter()
            .filter(|it| self.uses.is_unquoted(&it.0))
            .collect();
        for (at, (one, first)) in named.iter().enumerate() {
            let is_twin = |it: &&&(String, Profile)| {
                fold(&it.0) == fold(one) && (1..=objects).contains(&(first.count + it.1.count))
            };
            if let Some((other, _)) = named[at + 1..].iter().find(is_twin) {
                self.ambiguity.get_or_insert(format!(
                    "the fields {one} and {other} differ only in letter case: name them in double quotes, as in \
                     coalesce(\"{one}\", \"{other}\")"
                ));
            }
        }
    }

    fn detect_scalar(&mut self, name: &str, profile: &Profile) -> (Kind, String) {
        let usage = self.uses.of(name);
        if !profile.has_scalars() {
            let number = Kind::Number {
                notation: Notation::Plain,
                width: Width::Integer,
                is_loose: false,
            };
            let kind = if usage.is_number {
                number
            } else {
                Kind::Unknown
            };
            return (kind, "no values".to_owned());
        }
        let text = self.text(usage, profile);
        self.check_versions(name, profile);
        let (kind, extent, note) = match self.candidate(name, profile, usage) {
            Ok(candidate) => candidate,
            Err(Reason::Ambiguity(reason)) => {
                if usage.is_computed {
                    self.ambiguity.get_or_insert_with(|| reason.clone());
                }
                return (text, reason);
            }
            Err(Reason::Text(reason)) => return (text, self.explain_text(name, profile, reason)),
        };
        let mut notes = Vec::from_iter(note.map(str::to_owned));
        if extent == Extent::InComparisons {
            self.compare(name, profile, kind);
            return (text, notes.concat());
        }
        notes.extend(profile.mark.iter().map(|mark| format!("{mark} is NULL")));
        if extent == Extent::IfComputed && !usage.is_computed {
            return (text, format!("in computations: {}", notes.join("; ")));
        }
        // A query that takes such values apart itself gets them as they are written.
        let excludes_header = self.uses.labels.iter().any(|it| it.text == name);
        if (!notes.is_empty() || excludes_header) && usage.is_text {
            self.convert(self.reading(name, kind), true, |role| {
                !matches!(role, Role::Neutral | Role::Text | Role::Foreign)
            });
            return (text, String::new());
        }
        if matches!(kind, Kind::Moment(..)) {
            let is_compared = |role| matches!(role, Role::Bounded | Role::Compared);
            self.convert(self.reading(name, kind.clone()), false, is_compared);
        }
        (kind, notes.join("; "))
    }

    /// Converts a column of text where the query compares it.
    fn compare(&mut self, name: &str, profile: &Profile, mut kind: Kind) {
        let is_unsorted = self.is_unsorted(name, profile);
        // The values of other tables pass the same conversions.
        if let Kind::Moment(_, precision) = &mut kind
            && self.files.mixed.contains(&profile.tally.pattern())
        {
            *precision = Precision::Microsecond.max(*precision);
        }
        let first = profile
            .first
            .as_deref()
            .unwrap_or_default()
            .trim_matches('\'');
        // Any text may be a bound for codes such as 02134 and dates such as 20260102.
        let are_codes = profile.numbers.iter().flatten().any(|it| it.is_code)
            || first.len() >= 4 && (first.starts_with("19") || first.starts_with("20"));
        let prefix_len = match kind {
            Kind::Number { .. } if is_unsorted || profile.fractions > 1 => 0,
            Kind::Number { .. } if are_codes => usize::MAX,
            Kind::Number { .. } => first.len(),
            _ => 0,
        };
        let reading = Reading {
            prefix_len,
            ..self.reading(name, kind)
        };
        self.convert(reading, true, |role| match role {
            Role::Sorted => is_unsorted,
            Role::Bounded | Role::Compared | Role::Equal | Role::Number | Role::Condition => true,
            _ => false,
        });
    }

    /// Whether the order of a column's texts may differ from that of its values, also together with other tables.
    fn is_unsorted(&mut self, name: &str, profile: &Profile) -> bool {
        let pattern = profile.tally.pattern();
        let is_united = profile.tally.has_dates() && self.uses.is_sorted_in_union(name);
        if is_united {
            self.patterns.insert(pattern);
        }
        profile.tally.is_unsorted() || is_united && self.files.mixed.contains(&pattern)
    }

    /// Reports versions whose order differs from that of numbers. A sample cannot show that there are none.
    fn check_versions(&mut self, name: &str, profile: &Profile) {
        let is_used = self.uses.has_wildcard || self.uses.is_named(name);
        let is_ordered =
            self.uses.of(name).is_sorted || self.uses.has_role(name, &[Role::Compared]);
        let is_doubtful =
            is_ordered && profile.has_uneven_fractions() || is_used && self.files.sampled != 0;
        if is_doubtful && has_versions(name, profile) {
            self.ambiguity.get_or_insert(format!(
                "the column {name} may have versions, among which 1.10 follows 1.9: compare \
                 string_to_array({name}, '.')::INT[], or use the option types={{'{name}': 'DOUBLE'}} of read_csv or \
                 read_json"
            ));
        }
    }

    /// The kind of a column that stays text.
    fn text(&self, usage: Usage, profile: &Profile) -> Kind {
        let is_checked =
            self.files.sampled != 0 && usage.is_sorted && profile.tally.has_quantities();
        match profile.tally.pattern() {
            _ if profile.has_literals => Kind::Mixed,
            Some(pattern) if is_checked => Kind::Sorted(pattern),
            _ => Kind::Text,
        }
    }

    /// Records why a query cannot compute with a column of text, or sort it. Returns the note for `DESCRIBE`.
    fn explain_text(&mut self, name: &str, profile: &Profile, reason: String) -> String {
        let (usage, tally) = (self.uses.of(name), &profile.tally);
        if usage.is_number && !reason.is_empty() {
            self.obstacles
                .push(format!("the column {name} is text: it has {reason}"));
        }
        if usage.is_sorted && tally.has_quantities() && self.is_unsorted(name, profile) {
            let (values, option) = match tally.has_dates() {
                true => ("dates or times", "dateformat"),
                false => ("numbers", "decimal_separator"),
            };
            let option = if tally.odd.is_some() {
                "nullstr"
            } else {
                option
            };
            let examples = [
                &tally.odd,
                &tally.unsorted,
                &profile.separated,
                &profile.first,
            ];
            let example = examples.into_iter().flatten().next().unwrap_or(&reason);
            self.ambiguity.get_or_insert(format!(
                "the {values} of the column {name} would be compared as text, because it has {example}: convert \
                 them to {values} in the query, use the option {option}, or cast to VARCHAR for the order of text"
            ));
        }
        let is_first = |(obstacle, first): (&String, &String)| obstacle.starts_with(first);
        match profile
            .obstacle
            .as_ref()
            .zip(profile.first.as_ref())
            .is_some_and(is_first)
        {
            true => String::new(),
            false => reason,
        }
    }

    fn reading(&self, name: &str, kind: Kind) -> Reading {
        Reading {
            column: name.to_owned(),
            kind,
            options: self.options.clone(),
            sampled: self.files.sampled,
            prefix_len: 0,
        }
    }

    /// Gives a reading to the occurrences of its column with some roles. `is_text`: it does not have that kind already.
    fn convert(&mut self, reading: Reading, is_text: bool, is_selected: impl Fn(Role) -> bool) {
        let reading = Arc::new(reading);
        for (span, _, column) in self
            .uses
            .occurrences(&reading.column)
            .filter(|it| is_selected(it.1))
        {
            let conversion = (Arc::clone(&reading), is_text.then(|| column.clone()));
            self.conversions.all.insert(span, conversion);
        }
    }

    /// The kind of a column whose values are not mere text.
    fn candidate(&self, name: &str, profile: &Profile, usage: Usage) -> Result<Candidate, Reason> {
        // JSON has its own numbers and booleans, and programs expect its strings unchanged.
        let are_strings = self.files.format == Format::Json && !profile.has_literals;
        if profile.is_boolean && !are_strings {
            return Ok((Kind::Boolean, Extent::Always, None));
        }
        if profile.is_answer && self.uses.has_role(name, &[Role::Condition]) {
            return Ok((Kind::Boolean, Extent::InComparisons, None));
        }
        if profile.is_time {
            return Ok(match profile.has_local_times {
                true => (Kind::Time, Extent::IfComputed, Some("times of day")),
                false => (Kind::Time, Extent::InComparisons, None),
            });
        }
        let Some(order) = self.order(name, profile) else {
            return self.number(name, profile, usage.is_number, are_strings);
        };
        let order = order.map_err(Reason::Ambiguity)?;
        let note = match order {
            Order::Evident => profile.has_local_dates.then_some("dates in a local format"),
            Order::DayFirst => Some("day before month"),
            Order::MonthFirst => Some("month before day"),
        };
        let extent = match profile.has_rare_dates && self.options.date_formats.is_empty() {
            _ if are_strings && !profile.has_local_dates => Extent::InComparisons,
            true => Extent::IfComputed,
            false => Extent::Always,
        };
        let precision = profile.moments[order as usize].unwrap_or(Precision::Day);
        Ok((Kind::Moment(order, precision), extent, note))
    }

    /// The kind of a column of numbers. `is_needed`: the query uses it as a number.
    fn number(
        &self,
        name: &str,
        profile: &Profile,
        is_needed: bool,
        are_strings: bool,
    ) -> Result<Candidate, Reason> {
        const LOSS: &str = "leading zeros, or digits that a number would lose";
        let obstacle = || Reason::Text(profile.obstacle.clone().unwrap_or_default());
        let is_string = are_strings && !is_needed;
        let notation = match self.notation(name, profile).ok_or_else(obstacle)? {
            Err(_) if is_string && !self.uses.of(name).is_sorted => return Err(obstacle()),
            notation => notation.map_err(Reason::Ambiguity)?,
        };
        let numbers = profile.numbers[notation as usize].expect("the notation fits");
        let width = numbers.width;
        let is_changed = match width {
            Width::Float => {
                numbers.is_rounded
                    || profile.has_padded_fraction
                        && profile.has_uneven_fractions()
                        && has_versions(name, profile)
            }
            _ => numbers.is_code,
        };
        let kind = |is_loose| Kind::Number {
            notation,
            width,
            is_loose,
        };
        if is_string || is_changed && !is_needed {
            return Ok((
                kind(true),
                Extent::InComparisons,
                is_changed.then_some(LOSS),
            ));
        }
        let note = match notation {
            Notation::Plain => (width == Width::Wide).then_some("integers beyond 64 bits"),
            Notation::Point => Some("thousands separators"),
            Notation::Comma => Some("decimal comma"),
        };
        let is_guess = notation == Notation::Comma && self.options.notation.is_none();
        let extent = match is_guess && self.has_lists() {
            true => Extent::IfComputed,
            false => Extent::Always,
        };
        Ok((kind(is_needed), extent, note))
    }

    /// The kind of a column with a declared type.
    pub fn declare(&mut self, name: &str, data_type: &DataType, profile: &Profile) -> Kind {
        let none = Profile::default();
        let kind = match data_type {
            DataType::Boolean => Ok(Kind::Boolean),
            _ if data_type.is_numeric() => {
                let width = if data_type.is_integer() {
                    Width::Integer
                } else {
                    Width::Float
                };
                let fallback = self
                    .options
                    .notation
                    .or(self.notation)
                    .unwrap_or(Notation::Plain);
                let notation = self.notation(name, profile).unwrap_or(Ok(fallback));
                notation.map(|notation| Kind::Number {
                    notation,
                    width,
                    is_loose: true,
                })
            }
            // Arrow converts ISO 8601 to any time zone, and also reads the times of JSON as integers.
            DataType::Timestamp(..) if !profile.has_local_dates => Ok(Kind::Mixed),
            // The declaration asks for the day alone.
            DataType::Date32
                if !profile.has_local_dates && profile.moments[0] > Some(Precision::Day) =>
            {
                Ok(Kind::Mixed)
            }
            DataType::Date32 | DataType::Timestamp(..) if !profile.has_literals => {
                let order = self.order(name, profile).unwrap_or(Ok(Order::Evident));
                let precision = if *data_type == DataType::Date32 {
                    Precision::Day
                } else {
                    Precision::Microsecond
                };
                order.map(|order| Kind::Moment(order, precision))
            }
            DataType::List(element) => {
                let profile = profile.elements.as_deref().unwrap_or(&none);
                Ok(Kind::List(Box::new(self.declare(
                    name,
                    element.data_type(),
                    profile,
                ))))
            }
            DataType::Struct(fields) => {
                let field = |it: &Arc<Field>| {
                    (
                        it.name().clone(),
                        self.declare(it.name(), it.data_type(), &none),
                    )
                };
                Ok(Kind::Struct(fields.iter().map(field).collect()))
            }
            _ => Ok(Kind::Mixed),
        };
        kind.unwrap_or_else(|reason| {
            self.ambiguity.get_or_insert(reason);
            Kind::Mixed
        })
    }
}
