//! The catalog: what a server stores besides its keys. A standalone node keeps it in a file, a cluster in its map, and
//! every backup has a copy. All of them use the same text, with one entry a line:
//!
//! ```text
//!   user app on #5e88… ~app:* resetchannels +@all       a user, by the rules of ACL SETUSER
//!   library counters "#!lua name=counters\nredis.…"     a function library, with its code
//!   table trips "'trips/*.csv'"                         an SQL table, with its definition
//!   setting maxmemory "1073741824"                      a shared setting, see the module `settings`
//! ```
//!
//! Rules, definitions and values are only text here: a node of an earlier version may not know all of them.
//!
//! In `FUNCTION LOAD`, and in files before format 3, a table is a library with the engine `sql`.
//! [`Catalog::with_own_tables`] and [`Catalog::with_tables_as_libraries`] convert between both forms.

pub mod settings;
pub mod standby;
pub mod standby_mark;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::script::library::{self, Libraries};
use crate::wire::quote;

/// Longest text of all tables, and of all settings, in bytes: each change sends it to every node.
const ENTRIES_BYTES_MAX: usize = 2 << 20;
/// The same for users.
const USERS_BYTES_MAX: usize = 1 << 20;

/// Texts by their names.
pub type Entries = BTreeMap<String, String>;

/// Users, function libraries, SQL tables and shared settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The rules of the users that `ACL SETUSER` has changed.
    pub users: Entries,
    /// The function libraries.
    pub libraries: Libraries,
    /// The definitions of `TABLE ADD`.
    pub tables: Entries,
    /// The values of the shared settings that `CONFIG SET` has changed.
    pub settings: Entries,
}

impl Catalog {
    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        *self == Catalog::default()
    }

    /// Decodes the text of a catalog.
    ///
    /// # Errors
    /// A line is malformed, or the catalog is invalid.
    pub fn decode(text: &[u8]) -> Result<Catalog, String> {
        let text = str::from_utf8(text).map_err(|_| "a catalog is UTF-8 text")?;
        let mut catalog = Catalog::default();
        for (at, line) in text.lines().enumerate() {
            let read = catalog.read_line(line);
            read.map_err(|reason| format!("line {}: {reason}", at + 1))?;
        }
        catalog.check().map(|()| catalog)
    }

    /// Adds the entry of one line.
    ///
    /// # Errors
    /// The line is malformed.
    pub fn read_line(&mut self, line: &str) -> Result<(), &'static str> {
        const EXPECTED: &str = "expected 'user …', 'library …', 'table …' or 'setting …'";
        let (kind, entry) = line.split_once(' ').ok_or(EXPECTED)?;
        let (name, value) = entry.split_once(' ').ok_or(EXPECTED)?;
        let name = name.to_owned();
        let bytes = || {
            let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
            let split = quote::split_line(value.as_bytes(), &mut bytes, &mut ranges);
            split
                .map(|()| bytes)
                .map_err(|_| "the value must be quoted")
        };
        let text = || String::from_utf8(bytes()?).map_err(|_| "the value must be UTF-8 text");
        match kind {
            "user" => _ = self.users.insert(name, value.to_owned()),
            "library" => _ = self.libraries.insert(name, bytes()?.into()),
            "table" => _ = self.tables.insert(name, text()?),
            "setting" => _ = self.settings.insert(name, text()?),
            _ => return Err(EXPECTED),
        }
        Ok(())
    }

    /// Checks the names and the length of the entries.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self) -> Result<(), String> {
        for (what, entries, bytes_max) in [
            ("users", &self.users, USERS_BYTES_MAX),
            ("tables", &self.tables, ENTRIES_BYTES_MAX),
            ("settings", &self.settings, ENTRIES_BYTES_MAX),
        ] {
            let lengths = entries.iter().map(|(name, text)| name.len() + text.len());
            if lengths.sum::<usize>() > bytes_max {
                return Err(format!("the {what} take more than {bytes_max} bytes"));
            }
            let is_separator = |c: char| c.is_control() || c.is_whitespace();
            let is_invalid = |name: &String| name.is_empty() || name.contains(is_separator);
            if entries.keys().any(is_invalid) {
                return Err(format!("one of the {what} has an invalid name"));
            }
        }
        if self.users.values().any(|it| it.contains(char::is_control)) {
            return Err("the rules of a user contain control characters".to_owned());
        }
        let mut names = self.libraries.keys();
        if !names.all(|name| library::is_name(name.as_bytes())) {
            return Err("the name of a library is invalid".to_owned());
        }
        library::check(&self.libraries)
    }

    /// The same catalog with the libraries of the engine `sql` as tables.
    pub fn with_own_tables(mut self) -> Catalog {
        self.libraries.retain(|name, code| {
            let Some(definition) = library::table_definition(code) else {
                return true;
            };
            self.tables.insert(name.clone(), definition);
            false
        });
        self
    }

    /// The same catalog with the tables as libraries.
    ///
    /// # Errors
    /// The name that a table and a library have in common.
    pub fn with_tables_as_libraries(mut self) -> Result<Catalog, String> {
        for (name, definition) in std::mem::take(&mut self.tables) {
            let code = library::table_code(&name, &definition).into_bytes();
            if self.libraries.insert(name.clone(), code.into()).is_some() {
                return Err(name);
            }
        }
        Ok(self)
    }

    /// The entries that differ in `other`, each as its kind and name.
    pub fn differences(&self, other: &Catalog) -> Vec<String> {
        fn names<T: PartialEq>(kind: &str, both: [&BTreeMap<String, T>; 2]) -> Vec<String> {
            let all: BTreeSet<&String> = both.iter().flat_map(|it| it.keys()).collect();
            let differs = |name: &&String| both[0].get(*name) != both[1].get(*name);
            let different = all.into_iter().filter(differs);
            different.map(|name| format!("{kind} {name}")).collect()
        }
        [
            names("user", [&self.users, &other.users]),
            names("library", [&self.libraries, &other.libraries]),
            names("table", [&self.tables, &other.tables]),
            names("setting", [&self.settings, &other.settings]),
        ]
        .concat()
    }
}

impl fmt::Display for Catalog {
    /// The text that [`Catalog::decode`] reads.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |bytes: &[u8]| {
            let mut quoted = Vec::new();
            quote::double_quoted(bytes, &mut quoted);
            String::from_utf8_lossy(&quoted).into_owned()
        };
        for (name, rules) in &self.users {
            writeln!(f, "user {name} {rules}")?;
        }
        for (name, code) in &self.libraries {
            writeln!(f, "library {name} {}", quoted(code))?;
        }
        for (kind, entries) in [("table", &self.tables), ("setting", &self.settings)] {
            for (name, text) in entries {
                writeln!(f, "{kind} {name} {}", quoted(text.as_bytes()))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = "user app on ~a* +@all\n\
        library l \"#!lua name=l\\nreturn \\\"\\xff\\\"\"\n\
        table t \"'ü.csv'\\n(a INT)\"\n\
        setting notify-keyspace-events \"\"\n";

    #[test]
    fn a_decoded_catalog_is_encoded_to_the_same_text() {
        let catalog = Catalog::decode(EXAMPLE.as_bytes()).unwrap();
        assert_eq!(catalog.tables["t"], "'ü.csv'\n(a INT)");
        assert_eq!(catalog.settings["notify-keyspace-events"], "");
        assert_eq!(catalog.to_string(), EXAMPLE);
    }

    #[test]
    fn malformed_lines_are_rejected_with_their_number() {
        for (line, reason) in [
            ("index i \"\"", "line 5: expected 'user …'"),
            ("table t", "line 5: expected 'user …'"),
            ("table u \"open", "line 5: the value must be quoted"),
            ("setting s \"\\xff\"", "line 5: the value must be UTF-8"),
            ("table  \"\"", "one of the tables has an invalid name"),
        ] {
            let error = Catalog::decode(format!("{EXAMPLE}{line}").as_bytes()).unwrap_err();
            assert!(error.starts_with(reason), "{line}: {error}");
        }
    }

    #[test]
    fn tables_are_converted_to_libraries_and_back_unless_a_name_is_taken() {
        let mut catalog = Catalog::decode(EXAMPLE.as_bytes()).unwrap();
        let earlier = catalog.clone().with_tables_as_libraries().unwrap();
        assert!(earlier.tables.is_empty() && earlier.libraries["t"].starts_with(b"#!sql name=t\n"));
        assert_eq!(earlier.with_own_tables(), catalog);
        catalog.tables.insert("l".to_owned(), "'l.csv'".to_owned());
        assert_eq!(catalog.with_tables_as_libraries(), Err("l".to_owned()));
    }
}
