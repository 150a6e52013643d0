//! Imports the tables, users and shared settings of a backup or a data directory.
//!
//! They follow the keys: `maxmemory` could reject those, and a new password could lock the tool out. Only tiering
//! precedes them. A target that is in use gets users and settings only with `--catalog`, because its clients depend
//! on its own. Its users always stay.

use crate::access::user::DEFAULT;
use crate::catalog::{Catalog, settings};
use crate::compact::CompactSort;
use crate::config::DATABASES;
use crate::script::library::table_code;
use crate::tools::failure::Failure;
use crate::tools::output::print;
use crate::tools::transfer::conflicts;
use crate::tools::transfer::link::{Link, info_field};
use crate::wire::decode::Value;

const TIERING_SIZE: &str = "tiering-size";
/// Removes all permissions and passwords of a user. `reset` would also add a flag.
const RESETS: &str = "resetpass resetkeys resetchannels nocommands clearselectors";

/// The entries to import.
pub(super) struct CatalogImport {
    catalog: Catalog,
    /// Those that are only listed, because the target had keys.
    skipped: Catalog,
}

impl CatalogImport {
    /// Decides before the first key is written. `is_forced`: `--catalog`.
    pub(super) fn begin(
        link: &mut Link<'_>,
        source: &Catalog,
        is_forced: bool,
    ) -> Result<CatalogImport, Failure> {
        let (mut catalog, mut skipped) = (source.clone(), Catalog::default());
        catalog
            .settings
            .retain(|name, _| !settings::is_of_node(name));
        let has_none = catalog.users.is_empty() && catalog.settings.is_empty();
        if !has_none && !is_forced && may_have_keys(link)? {
            skipped.users = std::mem::take(&mut catalog.users);
            skipped.settings = std::mem::take(&mut catalog.settings);
        }
        Ok(CatalogImport { catalog, skipped })
    }

    /// Fails if the target has one of the tables with another definition.
    pub(super) fn require_no_conflict(&self, link: &mut Link<'_>) -> Result<(), Failure> {
        if self.catalog.tables.is_empty() {
            return Ok(());
        }
        // Without the permission for this list, existing tables are kept and named.
        let Value::Array(words) = link.call(0, &[b"REPL", b"STANDBY", b"TABLES"])? else {
            return Ok(());
        };
        for [name, definition] in words.as_chunks().0 {
            let name = name.text().unwrap_or_default();
            let wanted = self.catalog.tables.get(name);
            if wanted.is_some_and(|it| Some(it.as_str()) != definition.text()) {
                let what = format!("the table \"{name}\" with another definition");
                return Err(conflicts::failure(link.target(), &what));
            }
        }
        Ok(())
    }

    /// Precedes the keys: gives the target the tiering of the source, without which they may not fit its memory.
    pub(super) fn enable_tiering(&self, link: &mut Link<'_>) -> Result<(), Failure> {
        let stored = &self.catalog.settings;
        let Some(size) = stored.get(TIERING_SIZE).filter(|it| *it != "0") else {
            return Ok(());
        };
        let mut words: Vec<&[u8]> =
            vec![b"CONFIG", b"SET", TIERING_SIZE.as_bytes(), size.as_bytes()];
        if let Some(bytes) = stored.get(settings::MAXMEMORY)
            && !may_raise_limit(link, bytes)?
        {
            words.extend([settings::MAXMEMORY.as_bytes(), bytes.as_bytes()]);
        }
        // The target takes both or neither. `finish` sets them again, and reports an error.
        link.call(0, &words).map(drop)
    }

    /// Whether there is nothing to import or to list.
    pub(super) fn is_empty(&self) -> bool {
        self.catalog.is_empty() && self.skipped.is_empty()
    }

    /// Imports them, and prints a line for each. Returns false if the target has rejected one.
    pub(super) fn finish(self, link: &mut Link<'_>, keep_existing: bool) -> Result<bool, Failure> {
        let mut is_complete = true;
        for (name, definition) in &self.catalog.tables {
            let code = table_code(name, definition);
            let mut words = vec!["FUNCTION", "LOAD"];
            words.extend((!keep_existing).then_some("REPLACE"));
            words.push(&code);
            is_complete &= import(link, &format!("table {name}"), &words)?;
        }
        for (name, value) in &self.catalog.settings {
            if name == settings::MAXMEMORY && may_raise_limit(link, value)? {
                let text = format!(
                    "kept the target's setting {name}: CONFIG SET {name} {value} raises it to that of the source\n"
                );
                print(text.as_bytes())?;
                continue;
            }
            if has_safer_option(link, name, value)? {
                let text = format!(
                    "kept the target's option {name}: CONFIG SET {name} {value} replaces it by the setting of the source\n"
                );
                print(text.as_bytes())?;
                continue;
            }
            is_complete &= import(
                link,
                &format!("setting {name}"),
                &["CONFIG", "SET", name, value],
            )?;
        }
        let mut users: Vec<_> = self.catalog.users.iter().collect();
        // The rules of the default user may end the permissions of the connection.
        users.compact_sort_by_key(|(name, _)| *name == DEFAULT);
        for (name, rules) in users {
            if has_user(link, name)? {
                print(format!("kept the target's user {name}\n").as_bytes())?;
                continue;
            }
            let mut words = vec!["ACL", "SETUSER", name];
            words.extend(RESETS.split(' ').chain(rules.split(' ')));
            is_complete &= import(link, &format!("user {name}"), &words)?;
        }
        if !self.skipped.is_empty() {
            let entries = self.skipped.differences(&Catalog::default()).join(", ");
            let reason = "not imported without --catalog, because the target is in use";
            print(format!("{reason}: {entries}\n").as_bytes())?;
        }
        Ok(is_complete)
    }
}

/// Runs the command that creates an entry, and prints the result. Returns false if it has failed.
fn import(link: &mut Link<'_>, entry: &str, words: &[&str]) -> Result<bool, Failure> {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let (text, has_entry) = match link.call(0, &words)? {
        Value::Error(error) if error.ends_with(b" already exists") => {
            (format!("kept the target's {entry}\n"), true)
        }
        Value::Error(error) => (
            format!(
                "cannot import {entry}: {}\n",
                String::from_utf8_lossy(&error)
            ),
            false,
        ),
        _ => (format!("imported {entry}\n"), true),
    };
    print(text.as_bytes()).map(|()| has_entry)
}

/// Whether `bytes` exceeds the `maxmemory` of the target, or the tool may not read that. `CONFIG SET` would raise the
/// ceiling of the node, which describes its machine.
fn may_raise_limit(link: &mut Link<'_>, bytes: &str) -> Result<bool, Failure> {
    let current = link.setting(settings::MAXMEMORY)?;
    Ok(current.is_none_or(|current| settings::limit(bytes) > settings::limit(&current)))
}

/// Whether the target was started with a [safer](settings::is_safer) value of a setting, which `CONFIG SET` would end.
fn has_safer_option(link: &mut Link<'_>, name: &str, value: &str) -> Result<bool, Failure> {
    let info = link.info()?;
    let options = info_field(&info, "marline_guarded_options").unwrap_or_default();
    if !options.split(',').any(|option| option == name) {
        return Ok(false);
    }
    let current = link.setting(name)?;
    Ok(current.is_none_or(|current| settings::is_safer(name, &current, value)))
}

/// Whether the target has keys, or does not let the tool count them.
fn may_have_keys(link: &mut Link<'_>) -> Result<bool, Failure> {
    for db in 0..DATABASES {
        if link.has_database(db)? && link.call(db, &[b"DBSIZE"])? != Value::Int(0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the target has a user with this name. The default user of a new server, which needs no password, is none.
fn has_user(link: &mut Link<'_>, name: &str) -> Result<bool, Failure> {
    let Value::Array(fields) = link.call(0, &[b"ACL", b"GETUSER", name.as_bytes()])? else {
        return Ok(false);
    };
    let open = ["on", "nopass"].map(|flag| Value::Bulk(flag.into()));
    let is_open = match fields.get(1) {
        Some(Value::Array(flags)) => open.iter().all(|flag| flags.contains(flag)),
        _ => false,
    };
    Ok(name != DEFAULT || !is_open)
}
