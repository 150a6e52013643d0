//! Recognises the cells around the data of a CSV file: units below the header, totals at the end.

/// The first cell of a row of totals, in any letter case.
const TOTALS: [&str; 7] = [
    "totals",
    "total",
    "grand total",
    "summe",
    "sum",
    "gesamt",
    "totaal",
];
/// Other such cells, in lower case. They are also the names of ordinary rows.
const SUMMARIES: &str = "all overall alle insgesamt totale totalt totaux totales suma somme yhteensä razem celkem toplam \
    итого всего 合計 合计 总计 総計 합계";
/// Units in lower case, without a prefix.
const UNITS: &str = "% ‰ ° °c °f degc degf deg c f k $ € £ ¥ usd eur gbp chf jpy cny inr cad aud g t lb lbs oz m in ft \
    yd mi ha l gal s sec min h hr hrs d yr a v w wh j n pa bar psi atm hz b byte mol ppm ppb rpm mph kph kmh db cal ohm \
    ω rad pc pcs stk unit count number second minute hour day week month year percent meter metre gram litre liter \
    tonne ton dollar euro piece item person people thousand million billion";
/// Prefixes of units, in lower case.
const PREFIXES: [&str; 12] = [
    "", "k", "m", "c", "g", "h", "µ", "μ", "u", "n", "kilo", "milli",
];
/// What pivot tables and forms write for a missing value.
const PLACEHOLDERS: [&str; 7] = [
    "blank", "none", "empty", "unknown", "other", "not set", "leer",
];

/// Whether a cell is a word for a missing value, such as `unknown` or `(blank)`.
pub fn is_placeholder(text: &str) -> bool {
    let word = text.trim_matches([' ', '(', ')', '[', ']']);
    PLACEHOLDERS.iter().any(|it| word.eq_ignore_ascii_case(it))
}

/// Whether a cell is a size of clothes that is also a unit.
pub fn is_size(text: &str) -> bool {
    matches!(text.trim(), "S" | "M" | "L")
}

/// Whether a cell is a unit such as `kg`, `m/s` or `EUR`, or anything in brackets but a placeholder or an amount.
pub fn is_unit(text: &str) -> bool {
    let text = text.trim().to_lowercase();
    if text.starts_with(['(', '[']) {
        let inner = text.trim_matches(['(', ')', '[', ']']);
        // Accountants write (500) for a loss. (000) stands for thousands.
        let is_amount = text.starts_with('(') && inner.parse::<u64>().is_ok_and(|it| it > 0);
        return !is_amount && !is_placeholder(inner);
    }
    let is_listed = |word: &str| UNITS.split(' ').any(|it| it == word);
    let is_simple = |word: &str| {
        let word = word.trim_end_matches(['^', '-', '1', '2', '3', '²', '³', '.']);
        let mut stems = PREFIXES.iter().filter_map(|it| word.strip_prefix(it));
        stems.any(|it| is_listed(it) || it.len() > 3 && it.strip_suffix('s').is_some_and(is_listed))
    };
    // `A1` and `B2` are codes.
    let is_code = matches!(text.as_bytes(), [letter, b'0'..=b'9'] if *letter != b'm');
    !is_code
        && text
            .split(['/', '*', '·', ' '])
            .all(|it| it == "per" || is_simple(it))
}

/// Whether a cell is the label of a row of totals, such as `Total:` or `Total (2 items)`.
pub fn is_totals_label(text: &str) -> bool {
    let label = text.split(['(', ':']).next().unwrap_or_default().trim();
    TOTALS.iter().any(|it| label.eq_ignore_ascii_case(it))
}

/// Whether a cell is such a label, or a word such as `All`.
pub fn is_exact_label(text: &str) -> bool {
    let word = text.trim_end_matches(':').to_lowercase();
    is_totals_label(text) || SUMMARIES.split(' ').any(|it| it == word)
}

/// Whether a text is empty or has a word for totals.
pub fn may_name_totals(text: &str) -> bool {
    let text = text.to_lowercase();
    let is_total = |word: &str| {
        word.starts_with("gesamt")
            || TOTALS
                .iter()
                .any(|it| word == *it || *it != "sum" && word.ends_with(it))
    };
    text.is_empty()
        || is_exact_label(&text)
        || text.split(|it: char| !it.is_alphabetic()).any(is_total)
}

/// Whether bytes are only blanks, line ends and delimiters.
pub fn is_filler(bytes: &[u8], delimiter: u8) -> bool {
    bytes
        .iter()
        .all(|it| it.is_ascii_whitespace() || *it == delimiter)
}
