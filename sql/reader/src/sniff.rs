//! Detects the dialect of a CSV file and where its table begins, from its first lines.
//!
//! A line is skipped only if there is evidence that it is not data. Otherwise it is reported as a malformed row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use crate::buffer::Input;
use crate::csv::{Dialect, Splitter};
use crate::input::BYTE_ORDER_MARK;
use crate::margins;
use crate::options::{Options, Treatment};
use crate::values::{self, Notation, Order};

/// Lines and bytes that are examined; at least [`LINES_MIN`] lines.
const LINES_MAX: usize = 200;
const BYTES_MAX: usize = 256 << 10;
const LINES_MIN: usize = 3;
/// Rows that may precede the header.
const TITLE_ROWS_MAX: usize = 50;
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The fence of a code block, which is copied with a table from a web page.
pub const FENCE: &str = "```";

/// The structure of a CSV file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Table {
    pub dialect: Dialect,
    /// Lines and bytes before the first row of data.
    pub skipped_lines: u64,
    pub skipped_bytes: u64,
    /// The line of the header.
    pub header: Option<u64>,
    /// Cells in a row.
    pub width: usize,
    /// A last row of totals.
    pub totals: Treatment,
    /// A row that a query has checked, and whether it has the sums of the others. The survey keeps this.
    #[serde(skip)]
    pub has_sums: Arc<OnceLock<(Vec<String>, bool)>>,
    /// Whether lines that begin with `#` precede the header. Others may then be between the rows.
    #[serde(default)]
    pub has_comments: bool,
    /// The cells of the header, unless a row of data could have them. Files that were concatenated repeat them.
    #[serde(default)]
    names: Vec<String>,
}

impl Table {
    /// Whether the current row resembles the comments before the header.
    pub fn is_comment<R>(&self, row: &Splitter<R>) -> bool {
        let start: &[u8] = if row.cells.len() == 1 { b"#" } else { b"# " };
        self.has_comments && self.width > 1 && row.text.starts_with(start)
    }

    /// Whether the current row repeats a header of several cells, possibly after a byte order mark.
    pub fn is_header<R>(&self, row: &Splitter<R>) -> bool {
        let is_name = |(name, cell): (&String, &Range<usize>)| {
            let cell = &row.text[cell.clone()];
            cell.strip_prefix(BYTE_ORDER_MARK).unwrap_or(cell) == name.as_bytes()
        };
        self.names.len() > 1
            && self.names.len() == row.cells.len()
            && self.names.iter().zip(&row.cells).all(is_name)
    }
}

/// A row of the sample.
struct Row {
    cells: Vec<String>,
    /// For each cell, whether it is a number, a date or a boolean. `None`: it is missing.
    is_typed: Vec<Option<bool>>,
    line: u64,
    /// Lines and bytes up to its end.
    end: (u64, u64),
    quoted: usize,
    is_irregular: bool,
    /// Whether it has a comma with a blank after it, and no quotes.
    has_blank: bool,
    /// Whether an empty row precedes it.
    follows_gap: bool,
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|it| !it.trim().is_empty()).count()
    }

    fn typed(&self) -> usize {
        self.is_typed.iter().filter(|it| **it == Some(true)).count()
    }

    fn is_comment(&self) -> bool {
        self.cells[0].starts_with("# ")
            || self.cells[0].starts_with(FENCE)
            || self.cells[0].ends_with(':')
    }
}

/// The first lines of a file.
struct Sample {
    text: Vec<u8>,
    /// Lines and bytes before it.
    start: (u64, u64),
    /// The delimiter that the query or the file names.
    delimiter: Option<u8>,
}

fn read_sample(input: Input, usual: u8, options: &Options) -> io::Result<Sample> {
    let plain = Dialect {
        delimiter: usual,
        quote: None,
        escape: None,
        comment: None,
        is_padded: false,
    };
    let (mut lines, mut text) = (Splitter::new(input, plain), Vec::new());
    lines.skip(options.skip.unwrap_or(0))?;
    let (mut start, mut delimiter) = ((lines.lines, lines.bytes), options.delimiter);
    for count in 0..LINES_MAX {
        if !lines.advance()? || count >= LINES_MIN && text.len() > BYTES_MAX {
            break;
        }
        // Excel's way to name the delimiter.
        if let (0, Some([named, b'\r' | b'\n', ..])) = (count, lines.text.strip_prefix(b"sep=")) {
            (start, delimiter) = ((lines.lines, lines.bytes), delimiter.or(Some(*named)));
        } else {
            text.extend_from_slice(&lines.text);
        }
    }
    Ok(Sample {
        text,
        start,
        delimiter,
    })
}

/// Returns the structure of a file and the cells of its header. `usual`: the delimiter that its name indicates.
///
/// # Errors
/// Those of `input`, or one of the first rows is ambiguous.
pub fn detect(input: Input, usual: u8, options: &Options) -> io::Result<(Table, Vec<String>)> {
    let Sample {
        text: sample,
        start,
        delimiter,
    } = read_sample(input, usual, options)?;
    let (dialect, rows) = choose_dialect(&sample, usual, delimiter, options)?;
    let first = if options.skip.is_some() {
        0
    } else {
        first_row(&rows)
    };
    let (titles, rows) = rows.split_at(first);
    check_start(titles, rows, start.0, options)?;
    let has_header = !rows.is_empty() && options.header.unwrap_or_else(|| is_header(rows));
    let mut body = usize::from(has_header);
    if has_header && has_units(rows, start.0, options)? {
        body += 1;
    }
    let end = match rows.first() {
        _ if has_header => rows[body - 1].end,
        Some(row) => (row.line - 1, row.end.1),
        None => (0, 0),
    };
    let mut names = rows
        .iter()
        .take(usize::from(has_header))
        .flat_map(|row| row.cells.clone())
        .collect();
    let table = Table {
        dialect,
        skipped_lines: start.0 + end.0,
        skipped_bytes: start.1 + end.1,
        header: has_header.then(|| start.0 + rows[0].line),
        width: align(&mut names, &rows[body..]),
        totals: options
            .totals
            .unwrap_or_else(|| treat_totals(&rows[body..])),
        has_sums: Arc::default(),
        names: if has_header && is_evident_header(rows) {
            names.clone()
        } else {
            Vec::new()
        },
        has_comments: titles.iter().any(|it| it.cells[0].starts_with('#')),
    };
    Ok((table, names))
}

fn is_date(text: &str) -> bool {
    [Order::DayFirst, Order::MonthFirst]
        .into_iter()
        .any(|order| values::moment(text, order, &[]).is_some())
}

fn split(sample: &[u8], dialect: Dialect) -> io::Result<Vec<Row>> {
    let is_typed = |text: &String| {
        let text = text.trim();
        let is_number = |notation| values::number(text, notation).is_some();
        let has_digit = text.bytes().any(|it| it.is_ascii_digit());
        let is_typed = has_digit
            && ([Notation::Point, Notation::Comma]
                .into_iter()
                .any(is_number)
                || is_date(text)
                || values::time_of_day(text).is_some());
        let is_missing = values::is_missing(text) || text.eq_ignore_ascii_case("nan");
        (!is_missing).then(|| is_typed || values::boolean(text).is_some())
    };
    let (mut splitter, mut rows, mut follows_gap) =
        (Splitter::new(sample, dialect), Vec::new(), false);
    while splitter.advance()? && (!splitter.is_unclosed || rows.is_empty()) {
        if splitter.is_empty() {
            follows_gap = true;
            continue;
        }
        let cells = splitter
            .cells
            .iter()
            .map(|cell| String::from_utf8_lossy(&splitter.text[cell.clone()]));
        let cells: Vec<String> = cells.map(String::from).collect();
        rows.push(Row {
            is_typed: cells.iter().map(is_typed).collect(),
            cells,
            line: splitter.line,
            end: (splitter.lines, splitter.bytes),
            quoted: splitter.quoted,
            is_irregular: splitter.is_irregular,
            has_blank: splitter.quoted == 0
                && memchr::memmem::find(&splitter.text, b", ").is_some(),
            follows_gap: std::mem::take(&mut follows_gap),
        });
    }
    Ok(rows)
}

/// The most frequent number of cells; that of later rows if several are equally frequent.
fn usual_width(rows: &[Row]) -> usize {
    let mut counts: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    for row in rows.iter().filter(|row| row.cells[0] != FENCE) {
        let count = counts.entry(row.cells.len()).or_default();
        *count = (count.0 + 1, row.line);
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map_or(0, |(width, _)| width)
}

/// The dialect that yields the most regular table, and its rows.
fn choose_dialect(
    sample: &[u8],
    usual: u8,
    given: Option<u8>,
    options: &Options,
) -> io::Result<(Dialect, Vec<Row>)> {
    let others = DELIMITERS
        .into_iter()
        .filter(|it| *it != usual && sample.contains(it));
    let delimiters: Vec<u8> = given.map_or_else(
        || [usual].into_iter().chain(others).collect(),
        |it| vec![it],
    );
    let mut candidates = Vec::new();
    for delimiter in delimiters {
        let (dialect, rows) = choose_quotes(sample, delimiter, options)?;
        let table = &rows[if options.skip.is_some() {
            0
        } else {
            first_row(&rows)
        }..];
        let width = table.first().map_or(0, |row| row.cells.len());
        let fitting = table
            .iter()
            .filter(|row| row.cells.len() == width && !row.is_irregular)
            .count();
        let typed =
            table.iter().map(Row::typed).sum::<usize>() * 100 / (width * table.len()).max(1);
        // Cells of a single column may contain another delimiter. Its header then looks like a title.
        let is_column = rows.len() == table.len() + 1 && !table[0].follows_gap && typed == 0;
        let is_table = width > 1 && (delimiter == usual || !is_column);
        let score = is_table.then(|| (fitting * 10 / table.len(), fitting, typed, width));
        candidates.push((score, dialect, rows));
    }
    let best = candidates
        .into_iter()
        .min_by_key(|(score, ..)| Reverse(*score));
    let (_, mut dialect, mut rows) = best.expect("there is a delimiter");
    // A single column of numbers with decimal commas.
    let is_number =
        |row: &Row| values::number(row.cells.join(",").trim(), Notation::Comma).is_some();
    if let [first, rest @ ..] = &rows[..]
        && (given, dialect.delimiter, first.cells.len(), first.typed()) == (None, b',', 1, 0)
        && rest.iter().any(|row| row.cells.len() > 1)
        && rest.iter().all(|row| is_number(row) && !row.follows_gap)
    {
        (dialect, rows) = choose_quotes(sample, b';', options)?;
    }
    Ok((dialect, rows))
}

/// The quotes and padding for a delimiter, and the rows. RFC 4180 wins unless another form explains more.
fn choose_quotes(
    sample: &[u8],
    delimiter: u8,
    options: &Options,
) -> io::Result<(Dialect, Vec<Row>)> {
    let quote = Some(options.quote.unwrap_or(b'"')).filter(|it| *it != 0);
    let escape = options.escape.filter(|it| Some(*it) != quote && *it != 0);
    let dialect = Dialect {
        delimiter,
        quote,
        escape,
        comment: options.comment,
        is_padded: false,
    };
    let mut best = (dialect, split(sample, dialect)?);
    let has = |part: &[u8]| memchr::memmem::find(sample, part).is_some();
    let regular = |rows: &[Row]| {
        let width = usual_width(rows);
        rows.iter()
            .filter(|row| row.cells.len() == width && !row.is_irregular)
            .count()
    };
    if delimiter != b' ' && (has(&[delimiter, b' ']) || has(&[b' ', delimiter])) {
        let padded = Dialect {
            is_padded: true,
            ..dialect
        };
        let (rows, width) = (split(sample, padded)?, usual_width(&best.1));
        let is_padded = |row: &Row| {
            row.cells
                .iter()
                .any(|it| it.starts_with(' ') || it.ends_with(' '))
        };
        let table: Vec<&Row> = best
            .1
            .iter()
            .filter(|row| row.cells.len() == width)
            .collect();
        let begins_padded = |row: &&Row| {
            row.cells[1..]
                .iter()
                .all(|it| it.is_empty() || it.starts_with(' '))
        };
        let is_aligned = table.len() > 1 && table.iter().all(|row| is_padded(row))
            || width > 2 && table.iter().skip(1).all(begins_padded);
        if is_aligned || regular(&rows) > regular(&best.1) {
            best = (padded, rows);
        }
    }
    if options.escape.is_none() && has(b"\\\"") {
        let escaped = Dialect {
            escape: Some(b'\\'),
            ..best.0
        };
        let rows = split(sample, escaped)?;
        if regular(&rows) > regular(&best.1) {
            best = (escaped, rows);
        }
    }
    if options.quote.is_none() && has(b"'") && best.1.iter().all(|row| row.quoted == 0) {
        let single = Dialect {
            quote: Some(b'\''),
            ..best.0
        };
        let rows = split(sample, single)?;
        let is_everywhere =
            rows.len() > 1 && rows.iter().all(|row| row.quoted > 0 && !row.is_irregular);
        if rows.len() == best.1.len() && (is_everywhere || regular(&rows) > regular(&best.1)) {
            best = (single, rows);
        }
    }
    Ok(best)
}

/// The columns in which these rows have numbers, dates or booleans, and hardly anything else.
fn typed_columns(rows: &[Row], width: usize) -> Vec<usize> {
    let is_typed = |column: &usize| {
        let cells = rows
            .iter()
            .filter(|row| row.cells.len() >= width)
            .filter_map(|row| row.is_typed[*column]);
        let (typed, all) = cells.fold((0, 0), |(typed, all), it| {
            (typed + usize::from(it), all + 1)
        });
        typed * 2 > all
    };
    (0..width).filter(is_typed).collect()
}

/// Whether the first row has no number or date, and a text above a column of such.
fn is_evident_header(rows: &[Row]) -> bool {
    let (first, typed) = (&rows[0], typed_columns(&rows[1..], rows[0].cells.len()));
    let is_named = |column: &usize| first.is_typed[*column] == Some(false);
    first.typed() == 0 && typed.iter().any(is_named) || has_numbered_names(rows)
}

/// Whether columns of numbers are named by dates, by years, or by their positions as pandas does.
fn has_numbered_names(rows: &[Row]) -> bool {
    let integer = |row: &Row, column: usize| row.cells.get(column)?.trim().parse::<i64>().ok();
    let (first, body) = (&rows[0], &rows[1..]);
    let columns: Vec<usize> = (0..first.cells.len())
        .filter(|it| first.is_typed[*it] == Some(true))
        .collect();
    let is_date =
        |row: &Row, column: usize| row.cells.get(column).is_some_and(|it| is_date(it.trim()));
    let is_dated =
        |column: &usize| is_date(first, *column) && !body.iter().any(|row| is_date(row, *column));
    if typed_columns(body, first.cells.len()).iter().any(is_dated) {
        return true;
    }
    let Some(names) = columns
        .iter()
        .map(|it| integer(first, *it))
        .collect::<Option<Vec<i64>>>()
    else {
        return false;
    };
    let below = || {
        body.iter()
            .flat_map(|row| columns.iter().map(move |it| integer(row, *it)))
    };
    let is_year = |value: i64| (1900..=2100).contains(&value);
    let is_sorted = names.is_sorted_by(|a, b| a < b) || names.is_sorted_by(|a, b| a > b);
    let are_years = is_sorted
        && names.iter().all(|it| is_year(*it))
        && below().flatten().filter(|it| is_year(*it)).count() * 2 < below().count();
    let are_positions = names.len() > 1
        && names.len() == first.filled()
        && names.iter().copied().eq(0..names.len() as i64);
    !names.is_empty() && (are_years || are_positions && below().any(|it| it.is_none()))
}

/// The index of the row after the titles.
fn first_row(rows: &[Row]) -> usize {
    let width = usual_width(rows);
    let fits = |row: &Row| {
        row.cells.len() == width || row.cells.len().abs_diff(width) == 1 && row.filled() > 2
    };
    let fullest = rows
        .iter()
        .filter(|row| fits(row))
        .map(Row::filled)
        .max()
        .unwrap_or(0);
    // A spreadsheet pads its titles with delimiters. A header of pandas begins with an empty cell.
    let is_sparse = |row: &Row| {
        let begins = !row.cells[0].trim().is_empty();
        row.filled() < fullest
            && (row.filled() * 3 <= fullest * 2 && (begins || row.filled() + 1 < fullest))
    };
    let begins_table = |at: &usize| {
        let (titles, row) = (&rows[..*at], &rows[*at]);
        let is_title =
            |row: &Row| row.is_comment() || row.cells.len() < width && !fits(row) || is_sparse(row);
        let is_apart = row.follows_gap || titles.iter().all(Row::is_comment);
        let has_other_width = |row: &Row| row.cells.len() != width || row.is_comment();
        let are_lines = titles.iter().all(|it| it.cells.len() == 1);
        match row.cells.len() == width && !is_title(row) {
            false => false,
            true if is_evident_header(&rows[*at..]) => {
                titles
                    .iter()
                    .all(|it| is_title(it) || is_apart && has_other_width(it))
                    || row.follows_gap && !is_evident_header(rows)
            }
            true if titles.iter().all(|it| {
                it.is_comment() && it.cells.len() < width || it.cells[0].starts_with(FENCE)
            }) =>
            {
                true
            }
            true => {
                width > 1
                    && row.typed() == 0
                    && titles.iter().all(is_title)
                    && (is_apart || are_lines)
            }
        }
    };
    // Above texts, nothing shows that a full row such as `Name:,Town:` is a comment.
    let with_header = |at: usize| {
        let is_full = width > 1 && rows[at - 1].cells.len() == width && !is_sparse(&rows[at - 1]);
        at - usize::from(is_full && !rows[at].follows_gap && !is_evident_header(&rows[at..]))
    };
    let mut starts = 1..rows.len().min(TITLE_ROWS_MAX);
    let start = starts.clone().find(begins_table).map(with_header);
    start
        .or_else(|| starts.find(|at| follows_lines(rows, *at)))
        .unwrap_or(0)
}

/// Whether a table begins after lines of text, which may outnumber its rows or precede a single column.
fn follows_lines(rows: &[Row], at: usize) -> bool {
    let (titles, table) = rows.split_at(at);
    let width = table[0].cells.len();
    titles
        .iter()
        .all(|it| it.cells.len() == 1 && it.typed() == 0)
        && (width > 1 || table[0].follows_gap)
        && table.iter().all(|it| it.cells.len() == width)
        && is_evident_header(table)
}

/// Whether the first row has values in these typed columns, apart from one word. `id,1,2,3` has names instead.
fn has_odd_word(rows: &[Row], typed: &[usize]) -> bool {
    let cells = |is_typed| {
        typed
            .iter()
            .filter(move |it| rows[0].is_typed[**it] == Some(is_typed))
    };
    let numbers: Vec<_> = cells(true)
        .map(|at| rows[0].cells[*at].trim().parse::<u32>().ok())
        .collect();
    let are_counted = numbers.len() > 1
        && numbers.is_sorted_by(|a, b| a.is_some() && *a == b.and_then(|it| it.checked_sub(1)));
    cells(false).count() == 1 && !numbers.is_empty() && !are_counted && !has_numbered_names(rows)
}

/// Whether the first row is a header. It is data if its numbers and dates are where the other rows have theirs.
fn is_header(rows: &[Row]) -> bool {
    let (first, body) = (&rows[0], &rows[1..]);
    if body.is_empty() {
        return first.typed() < first.filled();
    }
    let typed = typed_columns(body, first.cells.len());
    let count = |is_typed| {
        typed
            .iter()
            .filter(|it| first.is_typed[**it] == Some(is_typed))
            .count()
    };
    count(true) == 0 || count(false) > 0 || has_numbered_names(rows)
}

/// Whether the row below the header has units and is skipped. `lines`: those before the sample.
fn has_units(rows: &[Row], lines: u64, options: &Options) -> io::Result<bool> {
    let [header, row, body @ ..] = rows else {
        return Ok(false);
    };
    if let Some(treatment) = options.units {
        return Ok(treatment == Treatment::Skip);
    }
    let typed = typed_columns(body, row.cells.len());
    let is_clean = |column: &&usize| {
        body.iter()
            .all(|it| it.is_typed.get(**column) != Some(&Some(false)))
    };
    let labels: Vec<usize> = typed
        .iter()
        .filter(is_clean)
        .copied()
        .filter(|it| row.is_typed[*it] == Some(false))
        .collect();
    if row.typed() > 0 || labels.is_empty() || row.cells.len() != header.cells.len() {
        return Ok(false);
    }
    let is_unit = |column: &usize| margins::is_unit(&row.cells[*column]);
    let texts: Vec<usize> = (0..row.cells.len())
        .filter(|it| row.is_typed[*it].is_some())
        .collect();
    let is_alone = typed.len() < row.cells.len() && labels == texts;
    let is_bracketed = |column: &usize| row.cells[*column].trim().starts_with(['(', '[']);
    if texts.iter().all(is_unit) && (is_alone && texts.len() > 1 || texts.iter().all(is_bracketed))
    {
        return Ok(true);
    }
    // A single word is an odd value, unless it is a unit beside other texts.
    let is_known = is_unit(&labels[0])
        && !row.cells[labels[0]]
            .trim_matches([' ', '(', '['])
            .starts_with(|it: char| it.is_ascii_digit());
    if labels.len() < 2 && (!is_known || texts.len() == 1) {
        return Ok(false);
    }
    Err(io::Error::other(format!(
        "line {} has texts above numbers, like units or a second header: use the option units='skip' or units='keep' \
         of read_csv, or skip={} to read it as the header",
        lines + row.line,
        lines + row.line - 1
    )))
}

/// Returns the number of cells in a row, and adapts the header if only it or only the rows end with a delimiter.
fn align(names: &mut Vec<String>, body: &[Row]) -> usize {
    let is_blank = |cells: &[String]| cells.iter().all(|it| it.trim().is_empty());
    let width = usual_width(body);
    if names.is_empty() {
        return body.first().map_or(0, |row| row.cells.len());
    }
    let ends_blank = |row: &Row| row.cells.len() == width && is_blank(&row.cells[width - 1..]);
    if width == names.len() + 1 && body.iter().all(ends_blank)
        || (1..names.len()).contains(&width) && is_blank(&names[width..])
    {
        names.resize(width, String::new());
    }
    names.len()
}

/// Whether a last row of totals is rejected. It is not if other rows have such a label as well.
fn treat_totals(body: &[Row]) -> Treatment {
    let last = body
        .iter()
        .rposition(|row| row.filled() > 1 || row.typed() > 0);
    let is_labelled = |row: &Row| row.cells.iter().any(|it| margins::is_totals_label(it));
    match last.is_none_or(|at| body[..at].iter().any(is_labelled)) {
        true => Treatment::Keep,
        false => Treatment::Reject,
    }
}

/// Checks that the first row of the table has only one meaning. `lines`: those before the sample.
fn check_start(titles: &[Row], rows: &[Row], lines: u64, options: &Options) -> io::Result<()> {
    let [first, body @ ..] = rows else {
        return Ok(());
    };
    let typed = typed_columns(body, first.cells.len());
    let is_bare =
        first.filled() == 1 && !first.cells[0].trim().is_empty() && typed.first() > Some(&0);
    let line = lines + first.line;
    if is_bare && options.header.is_none() && options.names.is_empty() {
        return Err(io::Error::other(format!(
            "line {line} is empty above all numbers and dates: use the option header=true or header=false of read_csv"
        )));
    }
    if options.header.is_none() && has_odd_word(rows, &typed) {
        return Err(io::Error::other(format!(
            "line {line} is a header with numbers or dates, or data with a word among them: use the option \
             header=true or header=false of read_csv"
        )));
    }
    let is_pair = |row: &Row| row.cells.len() == 2 && row.typed() == 0 && row.has_blank;
    if let [title] = titles
        && options.delimiter.is_none()
        && title.cells.len() == 1
        && !title.is_comment()
        && !first.follows_gap
        && rows.iter().all(is_pair)
    {
        return Err(io::Error::other(format!(
            "line {} is a title, or the header of one column with commas: use the option skip={} or delim=';' of \
             read_csv",
            lines + title.line,
            line - 1
        )));
    }
    Ok(())
}
