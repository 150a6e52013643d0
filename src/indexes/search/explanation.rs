//! FT.EXPLAIN: a parsed query as the lines of a tree, in the notation of Redis.

use std::borrow::Cow;
use std::ops::Bound;

use super::definition::Definition;
use super::error::Result;
use super::limits::Allowance;
use super::pattern::Pattern;
use super::query::{Closeness, Kind, Node, Probe, Query};
use super::schema::Mask;
use super::text::STEM;

/// Whether a node is the union of a word with its stems and synonyms.
pub(super) fn is_expansion(node: &Node) -> bool {
    let is_added = |it: &Node| match &it.kind {
        Kind::Term { pattern, .. } => pattern.is_stem() || matches!(pattern, Pattern::Synonyms(_)),
        _ => false,
    };
    matches!(&node.kind, Kind::Or(all) if all.iter().any(is_added))
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

fn term(pattern: &Pattern) -> String {
    match pattern {
        Pattern::Exact(word) => match &word[..] {
            [] => "\"\"".to_owned(),
            [STEM, stem @ ..] => format!("+{}", text(stem)),
            word => text(word).into(),
        },
        Pattern::Synonyms(group) => format!("~{}", text(&group.id)),
        Pattern::Prefix(word) => format!("PREFIX{{{}*}}", text(word)),
        Pattern::Suffix(word) => format!("SUFFIX{{*{}}}", text(word)),
        Pattern::Infix(word) => format!("INFIX{{*{}*}}", text(word)),
        Pattern::Wildcards(word) => format!("WILDCARD{{{}}}", String::from_iter(word)),
        Pattern::Fuzzy(word, _) => format!("FUZZY{{{}}}", String::from_iter(word)),
        Pattern::Unaccented(plain) => format!("IGNOREACCENTS{{{}}}", term(plain)),
    }
}

/// The number and the sign of a bound.
fn limit(bound: Bound<f64>, infinity: f64) -> (f64, &'static str) {
    match bound {
        Bound::Included(value) => (value, "<="),
        Bound::Excluded(value) => (value, "<"),
        Bound::Unbounded => (infinity, "<="),
    }
}

fn field(definition: &Definition, at: usize) -> Cow<'_, str> {
    text(&definition.fields[at].name)
}

/// The end of the line of a vector.
fn probe(definition: &Definition, probe: &Probe) -> String {
    let name = probe.name.as_deref().map(text);
    format!(
        "in vector index associated with field @{}{}",
        field(definition, probe.field),
        name.map_or(String::new(), |it| format!(", yields distance as `{it}`"))
    )
}

/// The line of a node without children, or the one before them.
pub(super) fn head(definition: &Definition, node: &Node) -> String {
    let name = |&at: &usize| field(definition, at);
    match &node.kind {
        Kind::All => "<WILDCARD>".to_owned(),
        Kind::Term {
            tags,
            fields,
            pattern,
        } => match (tags, *fields) {
            (Some(at), _) => format!("TAG:@{} {{{}}}", name(at), term(pattern)),
            (None, Mask::MAX) => term(pattern),
            (None, 0) => format!("@NULL:{}", term(pattern)),
            (None, mask) => {
                let own = definition.fields.iter().filter(|it| it.mask() & mask != 0);
                let names = Vec::from_iter(own.map(|it| text(&it.name))).join("|");
                format!("@{names}:{}", term(pattern))
            }
        },
        Kind::Range(at, (low, high)) => {
            let (low, above) = limit(*low, f64::NEG_INFINITY);
            let (high, below) = limit(*high, f64::INFINITY);
            format!(
                "NUMERIC {{{low:.6} {above} @{} {below} {high:.6}}}",
                name(at)
            )
        }
        Kind::Near(at, centre, radius_m) => format!(
            "GEO {}:{{{:.6},{:.6} --> {radius_m:.6} m}}",
            name(at),
            centre.longitude,
            centre.latitude
        ),
        Kind::Missing(at) => format!("ISMISSING{{{}}}", name(at)),
        Kind::Similar(it) => format!(
            "VECTOR {{Vectors that are within {} distance radius {}}}",
            it.radius,
            probe(definition, it)
        ),
        Kind::Keys(keys) => {
            let keys = Vec::from_iter(keys.iter().map(|it| text(it)));
            format!("IDS {{{}}}", keys.join(","))
        }
        Kind::Or(all) if all.is_empty() => "<empty>".to_owned(),
        Kind::And(_, Closeness::PHRASE) => "EXACT {".to_owned(),
        Kind::And(..) => "INTERSECT {".to_owned(),
        Kind::Or(_) => "UNION {".to_owned(),
        Kind::Not(_) => "NOT{".to_owned(),
        Kind::Optional(_) => "OPTIONAL{".to_owned(),
    }
}

fn attributes(node: &Node) -> String {
    let mut all =
        Vec::from_iter((node.weight != 1.0).then(|| format!("$weight: {};", node.weight)));
    if let Kind::And(_, closeness) = node.kind
        && ![Closeness::PHRASE, Closeness::default()].contains(&closeness)
    {
        all.extend(closeness.slop.map(|it| format!("$slop: {it};")));
        all.push(format!("$inorder: {};", closeness.is_ordered));
    }
    match all.is_empty() {
        true => String::new(),
        false => format!(" => {{ {} }}", all.join(" ")),
    }
}

struct Printer<'p> {
    definition: &'p Definition,
    allowance: &'p Allowance<'p>,
    lines: Vec<String>,
}

impl Printer<'_> {
    fn line(&mut self, depth: usize, text: &str) -> Result<()> {
        self.lines.push("  ".repeat(depth) + text);
        (self.allowance).keep(2 * (size_of::<String>() + 2 * depth + text.len()))
    }

    fn node(&mut self, node: &Node, depth: usize, note: &str) -> Result<()> {
        let (head, end) = (head(self.definition, node), attributes(node));
        if node.children().is_empty() {
            return self.line(depth, &format!("{head}{note}{end}"));
        }
        self.line(depth, &head)?;
        let note = if is_expansion(node) { "(expanded)" } else { "" };
        for (at, child) in node.children().iter().enumerate() {
            self.node(child, depth + 1, if at > 0 { note } else { "" })?;
        }
        self.line(depth, &format!("}}{end}"))
    }
}

/// The lines of a query.
pub(super) fn lines(
    definition: &Definition,
    query: &Query,
    allowance: &Allowance<'_>,
) -> Result<Vec<String>> {
    let mut printer = Printer {
        definition,
        allowance,
        lines: Vec::new(),
    };
    let Some((count, nearest)) = &query.nearest else {
        return printer.node(&query.root, 0, "").and(Ok(printer.lines));
    };
    let nearest = format!(
        "{{K={count} nearest vectors {}}}",
        probe(definition, nearest)
    );
    if matches!(query.root.kind, Kind::All) {
        printer.line(0, &format!("VECTOR {nearest}"))?;
    } else {
        printer.line(0, "VECTOR {")?;
        printer.node(&query.root, 1, "")?;
        printer.line(0, &format!("}} => {nearest}"))?;
    }
    Ok(printer.lines)
}
