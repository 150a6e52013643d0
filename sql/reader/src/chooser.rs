//! Decides the kinds and the meanings of the columns of a table, from their profiles.

use std::sync::Arc;

use crate::kind::Kind;
use crate::meaning::{Meaning, Sorting, Texts};
use crate::naming;
use crate::options::{Format, Options};
use crate::profile::Profile;
use crate::reading::Reading;
use crate::values::{Notation, Order, Precision, Width};

/// What is known about the files of a table, besides their values.
pub struct Circumstances {
    /// The name of the first file, for messages.
    pub name: String,
    pub format: Format,
    /// The delimiter of each CSV file.
    pub delimiters: Vec<u8>,
    /// See [`Reading::sampled`].
    pub sampled: u64,
}

/// Decides the kinds of the columns of a table.
pub struct Chooser<'a> {
    options: &'a Options,
    files: Circumstances,
    /// The notation and the order that other columns reveal.
    notation: Option<Notation>,
    order: Option<Order>,
    /// Whether `1.299` may have thousands, as when a column has numbers such as `1,5`, and none such as `1.5`.
    doubts_points: bool,
    /// Whether columns are named as latitudes and longitudes are.
    has_coordinates: bool,
}

/// What was detected about a column.
pub struct Detected {
    pub kind: Kind,
    pub meaning: Meaning,
    /// A remark for `DESCRIBE`, which may be empty.
    pub note: String,
    /// Whether further rows may change the kind although they fit it.
    pub is_tentative: bool,
}

/// Whether a column has the kind of its values, or is text.
#[derive(PartialEq)]
enum Extent {
    Typed,
    /// Text in a local form, whose values may be something else, such as lists.
    LocalText,
    /// Text as programs write it.
    Text,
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

/// Whether the values confirm that, as `1.10` beside `1.9` does.
fn are_versions(name: &str, profile: &Profile) -> bool {
    profile.has_padded_fraction && profile.has_uneven_fractions() && has_versions(name, profile)
}

impl<'a> Chooser<'a> {
    /// A chooser for a table with these columns.
    pub fn new(
        options: &'a Options,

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
        let has = |is_named: fn(&str) -> bool| columns.iter().any(|it| is_named(&it.0));
        let notation = evidence(notations);
        Chooser {
            options,
            doubts_points: notation == Some(Notation::Comma),
            // Elsewhere `1,2` may be a list.
            notation: notation
                .filter(|it| *it != Notation::Comma || files.delimiters.contains(&b';')),
            files,
            order: evidence(orders),
            has_coordinates: has(naming::has_latitudes) && has(naming::has_longitudes),
        }
    }

    /// Requires evidence that `1.299` is a fraction, except between commas and in JSON.
    #[must_use]
    pub fn doubting_points(mut self) -> Chooser<'a> {
        self.doubts_points = true;
        self
    }

    /// The notation of a column that is declared as numbers.
    ///
    /// # Errors
    /// They have two readings.
    pub fn declared_notation(&self, name: &str, profile: &Profile) -> Result<Notation, String> {
        let usual = self.options.notation.or(self.notation);
        self.notation(name, profile)
            .unwrap_or(Ok(usual.unwrap_or(Notation::Plain)))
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
        let may_have_thousands = has_semicolons || self.doubts_points && !self.has_lists();
        let may_be_degrees = profile.fractions & 1 == 0
            && (naming::has_latitudes(name)
                || self.has_coordinates && naming::has_longitudes(name));
        let [is_plain, has_points, has_commas] = profile.numbers.map(|it| it.is_some());
        let with_point = if is_plain {
            Notation::Plain
        } else {
            Notation::Point
        };
        let with_fraction = if is_plain {
            Notation::Plain
        } else {
            Notation::Comma
        };
        let revealed = self.notation.map(|it| {
            if it == Notation::Comma {
                it
            } else {
                with_point
            }
        });
        Some(match revealed {
            _ if !has_points && !has_commas => return None,
            _ if are_mixed && profile.has_doubtful_file => {
                doubt("read the files with semicolons separately, or use")
            }
            _ if !has_points => Ok(Notation::Comma),
            _ if !profile.is_doubtful() => Ok(with_point),
            _ if may_be_degrees && self.has_coordinates => Ok(with_fraction),
            Some(notation) if !may_be_degrees || notation == with_fraction => Ok(notation),
            None if is_plain && !may_have_thousands => Ok(Notation::Plain),
            _ => doubt("use"),
        })
    }

    /// The order of a column of dates; `None` if there are other values.
    pub fn order(&self, name: &str, profile: &Profile) -> Option<Result<Order, String>> {
        let example = profile.first.as_deref().unwrap_or_default();
        Some(match profile.moments.map(|it| it.is_some()) {
            [_, false, false] => return None,
            _ if let Some(date) = &profile.without_century => Err(format!(
                "the dates of the column {name}, such as {date}, have no century: use an option such as \
                 dateformat='%d/%m/%y' of read_csv or read_json, which reads the years as 1970 to 2069"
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

    /// Examines a column without a declared type.
    pub fn detect(&self, name: &str, profile: &Profile) -> Detected {
        let has_texts = profile.has_scalars() || profile.mark.is_some();
        let mut is_tentative = false;
        let mut part = |name: &str, profile: &Profile| {
            let part = self.detect(name, profile);
            is_tentative |= part.is_tentative;
            (part.kind, part.meaning)
        };
        let (kind, meaning) = match (&profile.elements, &profile.fields) {
            _ if profile.is_irregular => (Kind::Mixed, Meaning::Plain),
            (None, None) if !profile.has_scalars() => (Kind::Unknown, Meaning::Empty),
            (None, None) => return self.detect_scalar(name, profile),
            (Some(elements), None) if !has_texts => {
                let (kind, meaning) = part(name, elements);
                (Kind::List(Box::new(kind)), Meaning::List(Arc::new(meaning)))
            }
            (None, Some(fields)) if !has_texts && !fields.all.is_empty() => {
                let field = |(name, profile): &(String, Profile)| {
                    let (kind, meaning) = part(name, profile);
                    ((name.clone(), kind), (name.clone(), meaning))
                };
                let (kinds, meanings): (_, Vec<_>) = fields.all.iter().map(field).unzip();
                (Kind::Struct(kinds), Meaning::Struct(meanings.into()))
            }
            _ => (Kind::Mixed, Meaning::Plain),
        };
        let note = match kind {
            Kind::Mixed => "values of several types, as JSON",
            Kind::Unknown => "no values",
            _ => "",
        };
        Detected {
            kind,
            meaning,
            note: note.to_owned(),
            is_tentative,
        }
    }

    fn detect_scalar(&self, name: &str, profile: &Profile) -> Detected {
        let mut texts = Texts::new(Reading {
            column: name.to_owned(),
            kind: Kind::Text,
            has_offsets: profile.has_offsets,
            default_zone: (profile.has_offsets && profile.lacks_offsets).then(|| "UTC".to_owned()),
            options: self.options.clone(),
            sampled: self.files.sampled,
        });
        let is_tentative = has_versions(name, profile);
        let note = match self.candidate(name, profile) {
            Err(Reason::Ambiguity(reason)) => {
                texts.sorting = Sorting::Ambiguous(format!("{}: {reason}", self.files.name));
                reason
            }
            Err(Reason::Text(reason)) => {
                texts.sorting = self.sorting_of_texts(name, profile);
                let is_first = profile
                    .first
                    .as_ref()
                    .is_some_and(|it| reason.starts_with(it));
                texts.obstacle.clone_from(&reason);
                if is_first { String::new() } else { reason }
            }
            Ok((kind, extent, note)) => {
                let mark = profile.mark.iter().map(|mark| format!("{mark} is NULL"));
                let notes =
                    Vec::from_iter(note.map(str::to_owned).into_iter().chain(mark)).join("; ");
                let notation = match kind {
                    Kind::Number { notation, .. } => notation,
                    _ => Notation::Plain,
                };
                texts.reading.kind = kind.clone();
                if extent == Extent::Typed {
                    // As texts, the numbers of JSON could not be told from strings with thousands.
                    let meaning = match profile.has_literals && notation == Notation::Comma {
                        true => Meaning::Plain,
                        false => Meaning::Typed(Arc::new(texts.reading)),
                    };
                    return Detected {
                        kind,
                        meaning,
                        note: notes,
                        is_tentative,
                    };
                }
                texts.sorting = self.sorting_of_values(name, profile, &kind);
                texts.is_local = extent == Extent::LocalText
                    || notation != Notation::Plain
                    || profile.mark.is_some();
                match extent {
                    Extent::LocalText => format!("in computations: {notes}"),
                    _ => note.unwrap_or_default().to_owned(),
                }
            }
        };
        Detected {
            kind: if profile.has_literals {
                Kind::Mixed
            } else {
                Kind::Text
            },
            is_tentative: is_tentative || matches!(texts.sorting, Sorting::Ambiguous(_)),
            meaning: Meaning::Text(Arc::new(texts)),
            note,
        }
    }

    /// The order of texts that all have a value of this kind.
    fn sorting_of_values(&self, name: &str, profile: &Profile, kind: &Kind) -> Sorting {
        if are_versions(name, profile) {
            return Sorting::Refused(format!(
                "{}: the column {name} may have versions, among which 1.10 follows 1.9: compare \
                 string_to_array({name}, '.')::INT[], or use the option types={{'{name}': 'DOUBLE'}} of read_csv or \
                 read_json",
                self.files.name
            ));
        }
        let (first, tally) = (
            profile
                .first
                .as_deref()
                .unwrap_or_default()
                .trim_matches('\''),
            &profile.tally,
        );
        // Any text may be a bound for codes such as 02134 and dates such as 20260102.
        let are_codes = profile.numbers.iter().flatten().any(|it| it.is_code)
            || first.len() >= 4 && (first.starts_with("19") || first.starts_with("20"));
        let prefix_len = match kind {
            Kind::Boolean => return Sorting::Text,
            // Telephone numbers.
            Kind::Number { .. } if first.starts_with('+') && !tally.has_quantities() => {
                return Sorting::Text;
            }
            Kind::Number { .. }
                if tally.is_unsorted()
                    || tally.odd.is_some()
                    || profile.fractions > 1
                    || profile.separated.is_some() =>
            {
                0
            }
            Kind::Number { .. } if are_codes => usize::MAX,
            Kind::Number { .. } => first.len(),
            _ => 0,
        };
        Sorting::Values { prefix_len }
    }

    /// The order of texts that have no common kind.
    fn sorting_of_texts(&self, name: &str, profile: &Profile) -> Sorting {
        let tally = &profile.tally;
        if !tally.has_quantities() {
            return Sorting::Text;
        } else if !tally.is_unsorted() {
            return Sorting::Uniform(tally.pattern());
        }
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
        let example = examples
            .into_iter()
            .flatten()
            .next()
            .map_or("several forms", String::as_str);
        Sorting::Refused(format!(
            "{}: the {values} of the column {name} would be compared as text, because it has {example}: convert \
             them to {values} in the query, use the option {option}, or cast to VARCHAR for the order of text",
            self.files.name
        ))
    }

    /// The kind of a column whose values are not mere text.
    fn candidate(&self, name: &str, profile: &Profile) -> Result<Candidate, Reason> {
        // JSON has its own numbers and booleans, and programs expect its strings unchanged.
        let are_strings = self.files.format == Format::Json && !profile.has_literals;
        if profile.is_boolean && !are_strings {
            return Ok((Kind::Boolean, Extent::Typed, None));
        }
        if profile.is_answer {
            return Ok((Kind::Boolean, Extent::Text, None));
        }
        if profile.is_time {
            return Ok(match profile.has_local_times {
                true => (Kind::Time, Extent::LocalText, Some("times of day")),
                false => (Kind::Time, Extent::Text, None),
            });
        }
        let Some(order) = self.order(name, profile) else {
            return self.number(name, profile, are_strings);
        };
        let order = order.map_err(Reason::Ambiguity)?;
        let note = match order {
            Order::Evident => profile.has_local_dates.then_some("dates in a local format"),
            Order::DayFirst => Some("day before month"),
            Order::MonthFirst => Some("month before day"),
        };
        let extent = match profile.has_weekdays && self.options.date_formats.is_empty() {
            _ if are_strings && !profile.has_local_dates => Extent::Text,
            true => Extent::LocalText,
            false => Extent::Typed,
        };
        let precision = profile.moments[order as usize].unwrap_or(Precision::Day);
        Ok((Kind::Moment(order, precision), extent, note))
    }

    /// The kind of a column of numbers.
    fn number(
        &self,
        name: &str,
        profile: &Profile,

        are_strings: bool,
    ) -> Result<Candidate, Reason> {
        const LOSS: &str = "leading zeros, or digits that a number would lose";
        let obstacle = || Reason::Text(profile.obstacle.clone().unwrap_or_default());
        let notation = self
            .notation(name, profile)
            .ok_or_else(obstacle)?
            .map_err(Reason::Ambiguity)?;
        let numbers = profile.numbers[notation as usize].expect("the notation fits");
        let width = numbers.width;
        let is_changed = match width {
            Width::Float => numbers.is_rounded || are_versions(name, profile),
            _ => numbers.is_code,
        };
        let kind = |is_loose| Kind::Number {
            notation,
            width,
            is_loose,
        };
        if are_strings || is_changed {
            return Ok((kind(true), Extent::Text, is_changed.then_some(LOSS)));
        }
        let note = match notation {
            Notation::Plain => (width == Width::Wide).then_some("integers beyond 64 bits"),
            Notation::Point => Some("thousands separators"),
            Notation::Comma => Some("decimal comma"),
        };
        let is_guess = notation == Notation::Comma && self.options.notation.is_none();
        let extent = match is_guess && self.has_lists() && !profile.has_literals {
            true => Extent::LocalText,
            false => Extent::Typed,
        };
        Ok((kind(extent != Extent::Typed), extent, note))
    }
}
