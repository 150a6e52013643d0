//! What the values of a column have in common: the readings under which all of them are valid.

use std::collections::HashMap;

use crate::form::Tally;
use crate::json::{self, Value};
use crate::options::Options;
use crate::records::{example, excerpt};
use crate::values::{self, Notation, Order, Precision, Width};

/// Fields of an object. With more, the keys are data, and the object stays JSON.
const FIELDS_MAX: usize = 2000;
/// The same for a row.
const COLUMNS_MAX: usize = 20_000;
/// Levels of objects and lists, below which values stay JSON.
const DEPTH_MAX: usize = 32;
/// The readings of numbers and dates, in the order of their discriminants.
const NOTATIONS: [Notation; 3] = [Notation::Plain, Notation::Point, Notation::Comma];
const ORDERS: [Order; 3] = [Order::Evident, Order::DayFirst, Order::MonthFirst];

/// What some numbers need. The fields are those of [`values::Number`].
#[derive(Debug, Clone, Copy)]
pub struct Numbers {
    pub width: Width,
    pub is_code: bool,
    pub is_rounded: bool,
}

impl Numbers {
    fn merge(one: Option<Numbers>, other: Option<Numbers>) -> Option<Numbers> {
        let (one, other) = one.zip(other)?;
        Some(Numbers {
            width: one.width.max(other.width),
            is_code: one.is_code || other.is_code,
            is_rounded: one.is_rounded || other.is_rounded,
        })
    }

    /// Those of a cell or a string.
    fn of(text: &str, notation: Notation) -> Option<Numbers> {
        let number = values::number(text, notation)?;
        Some(Numbers {
            width: number.width,
            is_code: number.is_code,
            is_rounded: number.is_rounded || number.is_exponent_code,
        })
    }

    /// Those of a number of JSON.
    fn of_literal(text: &str) -> Option<Numbers> {
        let number = values::number(text, Notation::Plain)?;
        Some(Numbers {
            width: number.width,
            is_code: number.is_code,
            is_rounded: number.is_rounded,
        })
    }
}

/// The summary of a column, or of a field of JSON.
#[derive(Debug, Clone)]
pub struct Profile {
    /// By [`Notation`]; `None`: a value is not a number in it.
    pub numbers: [Option<Numbers>; 3],
    /// By [`Order`]; `None`: a value is not a date in it, in any century.
    pub moments: [Option<Precision>; 3],
    pub is_boolean: bool,
    /// Whether all values are booleans or answers such as `yes`.
    pub is_answer: bool,
    /// What the values resemble.
    pub tally: Tally,
    /// The values of JSON, including `null`.
    pub count: u64,
    /// Whether the numbers of one of the files have two readings.
    pub has_doubtful_file: bool,
    /// The first date whose century is given neither by its text nor by a format, such as `25/03/65`.
    pub without_century: Option<String>,
    /// Whether a date has a day of the week. Such dates are converted only on demand.
    pub has_weekdays: bool,
    /// Whether all values are times of day, and whether one of them would be sorted wrongly as text, such as `9:30`.
    pub is_time: bool,
    pub has_local_times: bool,
    /// The first text that is not missing.
    pub first: Option<String>,
    /// The first number with a point or a comma.
    pub separated: Option<String>,
    /// A bit for each number of digits that follow a point. The lowest: a number has no separator.
    pub fractions: u32,
    /// Whether such digits end with a zero, as in `1.10`.
    pub has_padded_fraction: bool,
    /// The first value that is not a number, or not one like those before it, with its line.
    pub obstacle: Option<String>,
    /// The first mark for a missing value.
    pub mark: Option<String>,
    /// Whether a date is not in ISO 8601.
    pub has_local_dates: bool,
    /// Whether a time has an offset, if all values are dates or times.
    pub has_offsets: bool,
    /// Whether a date or time has no offset.
    pub lacks_offsets: bool,
    /// Whether a value is a number or a boolean of JSON.
    pub has_literals: bool,
    /// Whether objects have too many fields or levels.
    pub is_irregular: bool,
    /// The elements of all lists.
    pub elements: Option<Box<Profile>>,
    /// The fields of all objects.
    pub fields: Option<Fields>,
}

/// Columns or fields, in the order of their appearance.
#[derive(Debug, Clone, Default)]
pub struct Fields {
    pub all: Vec<(String, Profile)>,
    positions: HashMap<String, usize>,
}

impl Fields {
    /// The position of a name, which is added if it is new.
    pub fn position(&mut self, name: &str) -> usize {
        self.positions.get(name).copied().unwrap_or_else(|| {
            self.positions.insert(name.to_owned(), self.all.len());
            self.all.push((name.to_owned(), Profile::default()));
            self.all.len() - 1
        })
    }

    /// Whether there is a field with exactly this name.
    pub fn contains(&self, name: &str) -> bool {
        self.positions.contains_key(name)
    }
}

impl Default for Profile {
    fn default() -> Profile {
        Profile {
            numbers: [Some(Numbers {
                width: Width::Integer,
                is_code: false,
                is_rounded: false,
            }); 3],
            moments: [Some(Precision::Day); 3],
            is_boolean: true,
            is_answer: true,
            tally: Tally::default(),
            count: 0,
            has_doubtful_file: false,
            without_century: None,
            has_weekdays: false,
            is_time: true,
            has_local_times: false,
            first: None,
            separated: None,
            fractions: 0,
            has_padded_fraction: false,
            obstacle: None,
            mark: None,
            has_local_dates: false,
            has_offsets: false,
            lacks_offsets: false,
            has_literals: false,
            is_irregular: false,
            elements: None,
            fields: None,
        }
    }
}

impl Profile {
    /// Adds a cell of CSV or a string of JSON.
    pub fn add_text(&mut self, options: &Options, line: u64, text: &str) {
        if options.is_null(text) {
            return;
        }
        let text = text.trim();
        if options.is_missing(text) {
            if self.mark.is_none() && !text.is_empty() {
                self.mark = Some(excerpt(text));
            }
            return;
        }
        self.first.get_or_insert_with(|| excerpt(text));
        self.tally.add(line, text);
        self.is_answer = self.is_answer && values::answer(text).is_some();
        self.is_boolean = self.is_boolean && values::boolean(text).is_some();
        self.is_time = self.is_time && values::time_of_day(text).is_some();
        self.has_local_times |=
            self.is_time && (text.find(':') == Some(1) || text.ends_with(['M', 'm']));
        if self.obstacle.is_none() {
            self.add_number(line, text);
        }
        if self.moments.iter().any(Option::is_some) {
            self.add_moment(&options.date_formats, text);
        }
    }

    fn add_moment(&mut self, formats: &[String], text: &str) {
        let mut precision = |order| {
            if let Some((_, precision)) = values::moment(text, order, formats) {
                return Some(precision);
            }
            let precision = values::precision_without_century(text, order)?;
            self.without_century.get_or_insert_with(|| excerpt(text));
            Some(precision)
        };
        let evident = precision(Order::Evident);
        for (known, order) in self.moments.iter_mut().zip(ORDERS) {
            *known = known.and_then(|known| Some(known.max(evident.or_else(|| precision(order))?)));
        }
        self.has_local_dates |= !values::is_iso(text);
        let has_offset = values::has_offset(text, formats);
        self.has_offsets |= has_offset;
        self.lacks_offsets |= !has_offset;
        self.has_weekdays |= values::without_weekday(text).is_some();
    }

    /// Whether the numbers have different counts of digits after their points.
    pub fn has_uneven_fractions(&self) -> bool {
        (self.fractions >> 1).count_ones() > 1
    }

    /// Whether the numbers have two readings, as `1.234` does.
    pub fn is_doubtful(&self) -> bool {
        matches!(self.numbers, [_, Some(_), Some(_)]) && self.separated.is_some()
    }

    fn add_number(&mut self, line: u64, text: &str) {
        let is_separated = text.bytes().any(|it| it == b'.' || it == b',');
        let plain = Numbers::of(text, Notation::Plain);
        for (known, notation) in self
            .numbers
            .iter_mut()
            .zip(NOTATIONS)
            .filter(|it| it.0.is_some())
        {
            let is_same = plain.is_some() && (!is_separated || notation != Notation::Comma);
            *known = Numbers::merge(
                *known,
                if is_same {
                    plain
                } else {
                    Numbers::of(text, notation)
                },
            );
        }
        if is_separated {
            self.separated.get_or_insert_with(|| excerpt(text));
            if let Some((_, fraction)) = text.split_once('.') {
                self.fractions |= 1 << fraction.len().min(31);
                self.has_padded_fraction |= fraction.len() > 1 && fraction.ends_with('0');
            }
        } else {
            self.fractions |= 1;
        }
        if self.numbers.iter().all(Option::is_none) {
            self.obstacle = Some(example(text, line));
        }
    }

    /// Adds a value of JSON. `depth`: the objects and lists around it.
    ///
    /// # Errors
    /// It is invalid.
    pub fn add_json(
        &mut self,
        options: &Options,
        line: u64,
        text: &str,
        depth: usize,
    ) -> Result<(), String> {
        self.count += 1;
        match json::value(text)? {
            Value::Null => {}
            Value::Text(text) => self.add_text(options, line, &text),
            Value::Literal => {
                let number = Numbers::of_literal(text);
                self.numbers = self.numbers.map(|known| Numbers::merge(known, number));
                self.is_boolean &= values::boolean(text).is_some();
                self.is_answer &= values::boolean(text).is_some();
                self.tally.add(line, text);
                (self.has_literals, self.moments, self.is_time) = (true, [None; 3], false);
            }
            _ if self.is_irregular || depth > DEPTH_MAX => self.is_irregular = true,
            Value::List => {
                let elements = self.elements.get_or_insert_default();
                for element in json::elements(text)? {
                    elements.add_json(options, line, element, depth + 1)?;
                }
            }
            Value::Object => {
                let (fields, mut result) = (self.fields.get_or_insert_default(), Ok(()));
                let count_max = if depth == 0 { COLUMNS_MAX } else { FIELDS_MAX };
                json::for_each_field(text, |key, value| {
                    if result.is_ok() && fields.all.len() <= count_max {
                        let at = fields.position(key);
                        result = fields.all[at].1.add_json(options, line, value, depth + 1);
                    }
                })?;
                if fields.all.len() > count_max {
                    (self.is_irregular, self.fields) = (true, None);
                }
                result?;
            }
        }
        Ok(())
    }

    /// Adds the values of another file.
    pub fn merge(&mut self, other: &Profile) {
        for at in 0..NOTATIONS.len() {
            self.numbers[at] = Numbers::merge(self.numbers[at], other.numbers[at]);
            self.moments[at] = self.moments[at]
                .zip(other.moments[at])
                .map(|(one, other)| one.max(other));
        }
        let texts = [
            &mut self.first,
            &mut self.separated,
            &mut self.obstacle,
            &mut self.mark,
        ];
        for (own, other) in
            texts
                .into_iter()
                .zip([&other.first, &other.separated, &other.obstacle, &other.mark])
        {
            *own = own.take().or_else(|| other.clone());
        }
        self.is_boolean &= other.is_boolean;
        self.is_answer &= other.is_answer;
        self.tally.merge(&other.tally);
        self.count += other.count;
        self.fractions |= other.fractions;
        self.has_padded_fraction |= other.has_padded_fraction;
        self.has_doubtful_file |= other.has_doubtful_file || other.is_doubtful();
        if self.without_century.is_none() {
            self.without_century.clone_from(&other.without_century);
        }
        self.has_weekdays |= other.has_weekdays;
        self.is_time &= other.is_time;
        self.has_local_times |= other.has_local_times;
        self.has_local_dates |= other.has_local_dates;
        self.has_offsets |= other.has_offsets;
        self.lacks_offsets |= other.lacks_offsets;
        self.has_literals |= other.has_literals;
        self.is_irregular |= other.is_irregular;
        if let Some(elements) = &other.elements {
            self.elements.get_or_insert_default().merge(elements);
        }
        if let Some(others) = &other.fields {
            let fields = self.fields.get_or_insert_default();
            for (name, profile) in &others.all {
                let at = fields.position(name);
                fields.all[at].1.merge(profile);
            }
        }
    }

    /// Whether a value is a text, a number or a boolean, and not missing.
    pub fn has_scalars(&self) -> bool {
        self.first.is_some() || self.has_literals
    }

    /// The number of profiles in this one, itself included.
    pub fn size(&self) -> usize {
        let fields = self.fields.iter().flat_map(|it| &it.all).map(|(_, it)| it);
        1 + fields
            .chain(self.elements.as_deref())
            .map(Profile::size)
            .sum::<usize>()
    }
}
