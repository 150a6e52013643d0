//! The architecture as a test. Each `lib.rs` declares its modules from the lowest layer to the highest: this test reads
//! the sources and fails if a module imports from a higher layer, or from its own unless that is declared `with
//! cycles`. Cargo checks the imports between crates. The test also checks the length of lines, and that each file
//! begins with its purpose.
//!
//! It reads text, not syntax trees: comments are removed, then every path that begins with `crate`, `super` or a
//! submodule is followed to the module that it names. Each error is `file:line: what is wrong`, with the rule.

#![allow(clippy::unwrap_used, reason = "a failure shows what is missing")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const LINE_CHARS_MAX: usize = 120;
/// For lines with a string or the arguments of a macro, which rustfmt does not break.
const UNBROKEN_LINE_CHARS_MAX: usize = 150;

/// One source file.
struct Source {
    /// Relative to the root of the repository.
    path: String,
    text: String,
    /// Its module, without `crate`: `["reactor", "timer"]`.
    module: Vec<String>,
}

#[derive(Debug)]
struct Import {
    line: usize,
    /// The imported path, from the root of the crate.
    to: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Layer {
    number: u32,
    /// Whether its modules may import from each other.
    has_cycles: bool,
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Adds all Rust files below `folder` to `found`, in order.
fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(folder).unwrap();
    let mut entries: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        match path.is_dir() {
            true => files(&path, found),
            false if path.extension().is_some_and(|ext| ext == "rs") => found.push(path),
            false => {}
        }
    }
}

fn sources(folder: &str) -> Vec<Source> {
    let mut paths = Vec::new();
    files(&root().join(folder), &mut paths);
    let source = |path: &PathBuf| {
        let relative = path.strip_prefix(root()).unwrap();
        let inside = path.strip_prefix(root().join(folder)).unwrap();
        // A crate below `src/` is no module.
        let is_in_crate = root()
            .join(folder)
            .join(inside.iter().next().unwrap())
            .join("lib.rs")
            .exists();
        let parts = inside.with_extension("");
        let parts = parts
            .iter()
            .skip(usize::from(is_in_crate))
            .map(|part| part.to_str().unwrap().to_owned());
        Source {
            path: relative.to_str().unwrap().to_owned(),
            text: fs::read_to_string(path).unwrap(),
            module: parts
                .filter(|part| !matches!(part.as_str(), "mod" | "lib" | "main"))
                .collect(),
        }
    };
    paths.iter().map(source).collect()
}

/// The layer of each module, as a `lib.rs` declares them: `// L1`, then its modules.
fn layers(lib: &str) -> BTreeMap<String, Layer> {
    let mut layers = BTreeMap::new();
    let mut layer = None;
    for (number, line) in lib.lines().enumerate() {
        let line = line.trim();
        if let Some(text) = line.strip_prefix("// L") {
            let digits = text.trim_end_matches(", with cycles");
            let next = Layer {
                number: digits.parse().unwrap(),
                has_cycles: digits != text,
            };
            assert!(
                Some(next) > layer,
                "lib.rs:{}: layers are declared from the lowest up",
                number + 1
            );
            layer = Some(next);
        } else if let Some(rest) = line.trim_start_matches("pub ").strip_prefix("mod ") {
            let layer = layer.expect("a line `// Ln` precedes the first module");
            layers.insert(rest.trim_end_matches(';').to_owned(), layer);
        }
    }
    assert!(!layers.is_empty(), "lib.rs declares modules");
    layers
}

/// The `lib.rs` that declares each module, and its layer there.
fn layers_of(sources: &[Source]) -> BTreeMap<String, (&str, Layer)> {
    let libs = sources.iter().filter(|it| it.path.ends_with("/lib.rs"));
    let mut all = BTreeMap::new();
    for lib in libs {
        for (module, layer) in layers(&lib.text) {
            let other = all.insert(module, (lib.path.as_str(), layer));
            assert_eq!(other, None, "{}: two crates have one module", lib.path);
        }
    }
    all
}

/// The text without comments; strings that end on their line are replaced by blanks.
fn code(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    for line in text.lines() {
        let mut quoted = false;
        let mut before = ' ';
        let mut chars = line.chars().peekable();
        while let Some(c) = chars.next() {
            if !quoted && c == '/' && chars.peek() == Some(&'/') {
                break;
            }
            let is_quote =
                c == '"' && before != '\\' && !(before == '\'' && chars.peek() == Some(&'\''));
            quoted ^= is_quote;
            code.push(if quoted { ' ' } else { c });
            before = if before == '\\' { ' ' } else { c };
        }
        code.push('\n');
    }
    code
}

fn is_ident(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The identifier at the start of `text`.
fn ident(text: &str) -> &str {
    &text[..text.find(|c| !is_ident(c)).unwrap_or(text.len())]
}

/// The first identifier of each item of a group: `{self, a::b, c}` -> `a`, `c`.
fn group_items(group: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let (mut depth, mut begin) = (0, true);
    for (at, c) in group.char_indices() {
        match c {
            '{' => {
                depth += 1;
                begin = depth == 1;
            }
            '}' => depth -= 1,
            ',' => begin = depth == 1,
            c if is_ident(c) && begin => {
                items.push(ident(&group[at..]));
                begin = false;
            }
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    items.retain(|item| *item != "self");
    items
}

/// The paths in `text`, which follows `crate::` or `super::`, relative to the module `base`.
fn paths(text: &str, base: &[String]) -> Vec<Vec<String>> {
    let mut path = base.to_vec();
    let mut rest = text;
    loop {
        if rest.starts_with('{') {
            return group_items(rest)
                .into_iter()
                .map(|item| [path.as_slice(), &[item.to_owned()]].concat())
                .collect();
        }
        let name = ident(rest);
        if name.is_empty() {
            return vec![path];
        }
        path.push(name.to_owned());
        match rest[name.len()..].strip_prefix("::") {
            Some(more) => rest = more,
            None => return vec![path],
        }
    }
}

/// Everything that a file imports or names by a path. Modules declared inside the file (`mod tests {`) end with their
/// indentation, which rustfmt guarantees.
fn imports(source: &Source) -> Vec<Import> {
    let code = code(&source.text);
    let declared = code
        .lines()
        .filter_map(|line| line.strip_suffix(';')?.rsplit_once("mod "));
    let children: Vec<&str> = declared.map(|(_, name)| name).collect();
    let mut found = Vec::new();
    let mut inner: Vec<(usize, String)> = Vec::new();
    let mut offset = 0;
    for (number, line) in code.lines().enumerate() {
        let indent = line.len() - line.trim_start().len();
        if line.trim() == "}" && inner.last().is_some_and(|(at, _)| *at == indent) {
            inner.pop();
        }
        let names = inner.iter().map(|(_, name)| name.clone());
        let from: Vec<String> = source.module.iter().cloned().chain(names).collect();
        for (at, base) in anchors(line, &from, &children) {
            for to in paths(&code[offset + at..], &base) {
                let line = number + 1;
                found.push(Import { line, to });
            }
        }
        let declared = line.trim().trim_start_matches("pub ").strip_prefix("mod ");
        if let Some(rest) = declared.filter(|rest| rest.ends_with('{')) {
            inner.push((indent, ident(rest).to_owned()));
        }
        offset += line.len() + 1;
    }
    found
}

/// The positions after `crate::` and `super::` and before the name of one of `children` on a line, each with the module
/// that the path starts from. A visibility such as `pub(in crate::store)` is no import.
fn anchors(line: &str, from: &[String], children: &[&str]) -> Vec<(usize, Vec<String>)> {
    let mut anchors = Vec::new();
    let mut at = 0;
    while at < line.len() {
        let rest = &line[at..];
        let begins = !line[..at].ends_with(|c: char| is_ident(c) || ":$.".contains(c))
            && !line[..at].ends_with("(in ");
        let name = ident(rest);
        if begins && children.contains(&name) && rest[name.len()..].starts_with("::") {
            anchors.push((at, from.to_vec()));
            at += name.len();
        } else if begins && rest.starts_with("crate::") {
            at += "crate::".len();
            anchors.push((at, Vec::new()));
        } else if begins && rest.starts_with("super::") {
            let mut base = from.to_vec();
            while line[at..].starts_with("super::") {
                base.pop();
                at += "super::".len();
            }
            anchors.push((at, base));
        } else {
            at += rest.chars().next().map_or(1, char::len_utf8);
        }
    }
    anchors
}

#[test]
fn modules_import_only_from_lower_layers() {
    let sources = sources("src");
    let layers = layers_of(&sources);
    let mut errors = Vec::new();
    for source in &sources {
        let Some(module) = source.module.first() else {
            continue;
        };
        let Some(&(lib, layer)) = layers.get(module) else {
            errors.push(format!("{}:1: no lib.rs declares {module}", source.path));
            continue;
        };
        for import in imports(source) {
            let other = import.to.first().map_or("", String::as_str);
            let reason = match layers.get(other) {
                _ if other == module => continue,
                None => "declared in no lib.rs".to_owned(),
                Some((below, _)) if *below != lib => continue,
                Some((_, above)) if *above > layer => {
                    format!("in a higher layer, L{}", above.number)
                }
                Some((_, same)) if *same == layer && !layer.has_cycles => {
                    "in the same layer".to_owned()
                }
                Some(_) => continue,
            };
            let (path, line, layer) = (&source.path, import.line, layer.number);
            errors.push(format!(
                "{path}:{line}: {module} (L{layer}) imports {other}, which is {reason}; a module imports only from lower layers"
            ));
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

#[test]
fn source_files_are_readable() {
    let mut errors = Vec::new();
    let product = sources("src");
    for source in product.iter().chain(&sources("tests")) {
        let mut report =
            |line: usize, text: &str| errors.push(format!("{}:{line}: {text}", source.path));
        if !source.text.starts_with("//!") {
            report(1, "a file starts with `//!` and its purpose");
        }
        check_lines(&source.text, &mut report);
        for (number, line) in code(&source.text).lines().enumerate() {
            // A macro gets the path of its module by `pub use name;`.
            if line.trim_start().starts_with("pub use ")
                && line.contains("::")
                && source.path != "src/lib.rs"
            {
                report(number + 1, "one path for each name: no re-exports");
            }
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

/// Checks the length of lines, except in tables, which are marked as such for rustfmt too.
fn check_lines(text: &str, report: &mut dyn FnMut(usize, &str)) {
    let mut in_table = false;
    for (number, line) in text.lines().enumerate() {
        in_table |= line.trim() == "#[rustfmt::skip]";
        let is_comment = line.trim_start().starts_with("//");
        let is_unbroken = ["\"", "!(", "$("].iter().any(|mark| line.contains(mark));
        let max = match !is_comment && is_unbroken {
            true => UNBROKEN_LINE_CHARS_MAX,
            false => LINE_CHARS_MAX,
        };
        if !in_table && line.chars().count() > max {
            report(number + 1, &format!("a line has at most {max} characters"));
        }
        in_table &= line != "];" && line != "}";
    }
}

/// Cargo does not discover tests here (`autotests = false`), so a file that nothing declares would never run.
#[test]
fn every_test_file_is_declared() {
    let read = |path: &Path| fs::read_to_string(root().join(path)).unwrap_or_default();
    let roots = ["Cargo.toml", "tests/rust/main.rs"].map(|path| read(Path::new(path)));
    let lower =
        read(Path::new("tests/rust/Cargo.toml")).replace("path = \"", "path = \"tests/rust/");
    let roots = roots.concat().replace("\"../", "\"tests/") + &lower;
    let inline = ["main", "kernel", "contracts"]
        .map(|it| read(Path::new(&format!("tests/rust/{it}.rs"))))
        .concat();
    for Source { path, .. } in sources("tests") {
        // The fuzz targets and the simulated devices are crates of their own.
        if path.contains("/src/") || roots.contains(&format!("path = \"{path}\"")) {
            continue;
        }
        let module = Path::new(path.trim_end_matches("/mod.rs").trim_end_matches(".rs"));
        let (folder, name) = (module.parent().unwrap(), module.file_name().unwrap());
        let declaration = format!("mod {};", name.display());
        let parents = [
            folder.with_extension("rs"),
            folder.join("mod.rs"),
            folder.join("main.rs"),
            folder.join("lower.rs"),
        ];
        let opening = format!("mod {} {{", folder.file_name().unwrap().display());
        let mut blocks = inline
            .split(&opening)
            .skip(1)
            .filter_map(|it| it.split('}').next());
        let is_declared = parents
            .iter()
            .any(|parent| read(parent).contains(&declaration))
            || blocks.any(|block| block.contains(&declaration));
        assert!(is_declared, "{path}:1: declare it in its parent module");
    }
}

#[test]
fn imports_and_layers_are_parsed() {
    let source = Source {
        path: "src/a/b.rs".to_owned(),
        text: "//! crate::not\nuse crate::{x, y::{z, w}};\nuse super::c::D;\nlet s = \"crate::no\";\n\
               mod tests {\n    use super::super::e;\n    use super::*;\n}\nfn f() { super::super::g::h() }\n\
               pub mod k;\npub(in crate::a) use k::L;\n"
            .to_owned(),
        module: vec!["a".to_owned(), "b".to_owned()],
    };
    let read: Vec<String> = imports(&source)
        .iter()
        .map(|import| format!("{} {}", import.line, import.to.join("::")))
        .collect();
    assert_eq!(
        read,
        [
            "2 x",
            "2 y",
            "3 a::c::D",
            "6 a::e",
            "7 a::b",
            "9 g::h",
            "11 a::b::k::L"
        ]
    );
    let layers = layers(
        "// L0\npub mod a;\npub mod b;\n// L1\npub mod c;\npub mod d;\n// L2, with cycles\npub mod e;\npub mod f;\n",
    );
    let found = ["a", "d", "f"].map(|it| (layers[it].number, layers[it].has_cycles));
    assert_eq!(found, [(0, false), (1, false), (2, true)]);
}
