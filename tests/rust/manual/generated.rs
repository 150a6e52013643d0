//! The parts of the manual that are generated from the tables of the source.
//!
//! A block stands between `<!-- generated: NAME -->` and `<!-- end -->`, on exactly one page. This rewrites them:
//!
//! ```sh
//! UPDATE_DOCS=1 cargo test --test main manual::generated
//! ```

use std::collections::BTreeMap;
use std::{env, fs};

use marline::command::binary::Malformed;
use marline::command::notification::Notification;
use marline::command::op::{Encoding, Event, LOG_OPERATIONS};
use marline::command::rows::ROWS;
use marline::command::spec::CommandSpec;
use marline::command::{encode, table};
use marline::config::table::{Mutability, SETTINGS, Setting, ValueType};
use marline::node::pubsub::event_classes::EventClasses;

use super::{document, pages, path};

const BEGIN: &str = "\n<!-- generated: ";
const END: &str = "<!-- end -->";

/// The lines of each block, by its name.
type Blocks = BTreeMap<String, Vec<String>>;

/// The list that a command stands in: its group in `HELP`, unless it has a list of its own.
fn topic(row: &CommandSpec) -> &'static str {
    match row.name.split('|').next().unwrap() {
        _ if row.is_between_nodes() || row.name == "repl|once" => "between nodes",
        "repl" => "replication",
        "acl" => "acl",
        "sql" | "table" => "sql",
        "function" | "fcall" | "fcall_ro" => "functions",
        name => table::topic_of(table::find(name.as_bytes()).unwrap()),
    }
}

fn commands() -> Blocks {
    let mut rows: Vec<&CommandSpec> = ROWS.iter().collect();
    rows.sort_by_key(|row| row.typed_name());
    let mut blocks = Blocks::new();
    for row in rows {
        let usage = format!("{} {}", row.typed_name(), row.syntax);
        let lines = blocks.entry(format!("commands, {}", topic(row)));
        let line = format!("- `{}` — {}", usage.trim_end(), row.summary);
        lines.or_default().push(line);
    }
    blocks
}

fn markdown_table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Vec<String> {
    let line = |cells: [String; N]| {
        let cells = cells.map(|cell| cell.replace('|', "\\|"));
        format!("| {} |", cells.join(" | "))
    };
    let head = [line(header.map(String::from)), "|---".repeat(N) + "|"];
    head.into_iter().chain(rows.map(line)).collect()
}

/// The words as code, separated by commas.
fn code_list(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let words: Vec<String> = words.into_iter().map(|it| format!("`{it}`")).collect();
    words.join(", ")
}

fn options(mutability: Mutability) -> Vec<String> {
    let row = |setting: &Setting| {
        let default = match setting.default {
            "" => "empty".to_owned(),
            default => format!("`{default}`"),
        };
        let values = match setting.value_type {
            _ if mutability == Mutability::Fixed => String::new(),
            ValueType::Choice(words) | ValueType::Words(words) => {
                format!(". Values: {}", code_list(words))
            }
            ValueType::Integer(min, max) if max < i32::MAX.into() => {
                format!(". Range: {min} to {max}")
            }
            _ => String::new(),
        };
        let name = format!("`{}`", setting.name);
        [name, default, format!("{}{values}", setting.help)]
    };
    let settings = SETTINGS.iter().filter(|it| it.mutability == mutability);
    markdown_table(["name", "default", "description"], settings.map(row))
}

/// `name: type` of a field of an operation, without lifetimes.
fn field(declaration: &str) -> String {
    // The blanks that stringify! inserts depend on the compiler.
    let text: String = declaration.split_whitespace().collect();
    let text = text.replace("&'a[u8]", "string").replace("<'a>", "");
    text.replace(':', ": ")
}

fn is_tag(tag: u8) -> bool {
    !matches!(encode::decode(&[tag]), Err(Malformed::Tag(_)))
}

fn log_operations() -> Vec<String> {
    let mut operations = LOG_OPERATIONS.to_vec();
    operations.retain(|it| is_tag(it.0));
    operations.sort_unstable();
    let rows = operations.into_iter().map(|(tag, name, fields)| {
        let fields = code_list(fields.iter().copied().map(field));
        [format!("`{tag:02x}`"), name.to_owned(), fields]
    });
    markdown_table(["tag", "operation", "fields after the key"], rows)
}

fn encodings() -> Vec<String> {
    let rows = Encoding::ALL
        .into_iter()
        .filter(|it| it.check(&[]).is_ok())
        .map(|it| {
            let code = format!("`{:02x}`", it as u8);
            [code, it.value_type().name().to_owned(), format!("{it:?}")]
        });
    markdown_table(["code", "type", "encoding"], rows)
}

fn event_codes() -> Vec<String> {
    let rows = Event::ALL.chunks(8).map(|events| {
        let codes = events.iter().map(|it| format!("{:02x}", *it as u8));
        [
            code_list(codes),
            code_list(events.iter().map(|it| it.name())),
        ]
    });
    markdown_table(["codes", "events"], rows)
}

fn event_classes() -> Vec<String> {
    let rows = "g$lshztdxemnoc".chars().map(|letter| {
        let class = EventClasses::parse(&letter.to_string());
        let events = Notification::all().filter(|it| class.includes(*it));
        [
            format!("`{letter}`"),
            code_list(events.map(Notification::name)),
        ]
    });
    markdown_table(["letter", "events"], rows)
}

fn blocks() -> Blocks {
    let tables = [
        ("startup options", options(Mutability::Startup)),
        ("runtime options", options(Mutability::Runtime)),
        ("shared settings", options(Mutability::Shared)),
        ("fixed options", options(Mutability::Fixed)),
        ("log operations", log_operations()),
        ("encodings", encodings()),
        ("event codes", event_codes()),
        ("event classes", event_classes()),
    ];
    let mut blocks = commands();
    blocks.extend(tables.map(|(name, lines)| (name.to_owned(), lines)));
    blocks
}

/// The page with the current text of its blocks, which are removed from `blocks`.
fn render(page: &str, blocks: &mut Blocks) -> String {
    let mut parts: Vec<String> = page.split(BEGIN).map(String::from).collect();
    for part in &mut parts[1..] {
        let (name, rest) = part.split_once(" -->").unwrap();
        let (Some(lines), Some((_, rest))) = (blocks.remove(name), rest.split_once(END)) else {
            panic!("the block {name:?} is unknown, stands twice, or lacks {END}");
        };
        *part = format!("{name} -->\n\n{}\n\n{END}{rest}", lines.join("\n"));
    }
    parts.join(BEGIN)
}

#[test]
fn generated_blocks_match_the_source() {
    let (mut blocks, mut stale) = (blocks(), Vec::new());
    for page in pages() {
        let old = document(&page);
        let new = render(&old, &mut blocks);
        if new != old {
            match env::var("UPDATE_DOCS").as_deref() {
                Ok("1") => fs::write(path(&page), new).unwrap(),
                _ => stale.push(page),
            }
        }
    }
    assert!(blocks.is_empty(), "no page has {:?}", blocks.keys());
    assert!(
        stale.is_empty(),
        "{stale:?} are stale: run UPDATE_DOCS=1 cargo test --test main manual::generated"
    );
}

#[test]
fn rendering_replaces_only_the_block() {
    let page = |block| format!("before{BEGIN}x -->\n\n{block}\n\n{END}\nafter\n");
    let mut blocks = Blocks::from([("x".to_owned(), vec!["new".to_owned()])]);
    assert_eq!(render(&page("old"), &mut blocks), page("new"));
    assert!(blocks.is_empty());
}

/// The tags without a key and the types of fields are in no table of the source.
#[test]
fn every_log_tag_and_field_type_is_described() {
    let page = render(&document("docs/internals/file-formats.md"), &mut blocks());
    let (_, changes) = page.split_once("\n## Changes\n").unwrap();
    let (changes, _) = changes.split_once("\n### Event codes\n").unwrap();
    let has_row = |name: &str| {
        let mut first_cells = changes.lines().filter_map(|line| line.split('|').nth(1));
        first_cells.any(|cell| cell.contains(&format!("`{name}`")))
    };
    for tag in 0..=u8::MAX {
        assert_eq!(has_row(&format!("{tag:02x}")), is_tag(tag), "tag {tag:02x}");
    }
    let operations = LOG_OPERATIONS.iter().filter(|it| is_tag(it.0));
    for declaration in operations.flat_map(|(_, _, fields)| *fields) {
        let field = field(declaration);
        let (_, name) = field.split_once(": ").unwrap();
        assert!(
            has_row(name),
            "docs/internals/file-formats.md lacks the type {name}"
        );
    }
}
