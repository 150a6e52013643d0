//! The keys and indexes of a group, and the result of each command.

use super::commands::{self, Command, KEYS, Query};

pub const NIL: &str = "(nil)";
/// The errors that the model predicts.
pub const NO_KEY: &str = "-no-key";
pub const NO_INDEX: &str = "-no-index";
pub const EXISTS: &str = "-exists";

/// The earliest and the latest time of an event, in nanoseconds.
pub type Span = (u64, u64);

/// A hash or a JSON document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Document {
    number: i64,
    /// The argument of [`commands::words`].
    text: Option<i64>,
    vector: Option<[u8; 2]>,
    items: usize,
    pub expiry: Option<Span>,
    pub text_expiry: Option<Span>,
}

impl Document {
    pub fn without_text(self) -> Document {
        Document {
            text: None,
            text_expiry: None,
            ..self
        }
    }
}

/// What a query returns of a key.
pub fn shown(document: Option<Document>) -> String {
    let fields = |it: Document| {
        format!(
            "{}/{}",
            it.number,
            it.text.map(commands::words).unwrap_or_default()
        )
    };
    document.map_or_else(|| NIL.to_owned(), fields)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Database {
    pub keys: [Option<Document>; KEYS],
    /// Whether the client has created the shared index. Otherwise another one may have.
    pub has_shared: bool,
    has_own: bool,
    is_altered: bool,
}

/// The selected database, and the one that SWAPDB exchanges it with.
pub type State = [Database; 2];

/// Executes a command at some time of a span. Returns the results that it may have.
pub fn apply(state: &mut State, command: Command, is_json: bool, span: Span) -> Vec<String> {
    let db = &mut state[0];
    let may_lack_index = !db.has_shared;
    let result = match command {
        Command::CreateShared if may_lack_index => {
            db.has_shared = true;
            return vec!["OK".to_owned(), EXISTS.to_owned()];
        }
        Command::Query(query) if query.is_shared() && may_lack_index => {
            return vec![db.query(query), NO_INDEX.to_owned()];
        }
        Command::AlterShared(_) if may_lack_index => {
            return vec!["OK".to_owned(), NO_INDEX.to_owned()];
        }
        Command::Query(query) => return vec![db.query(query)],
        Command::CreateShared => EXISTS,
        Command::AlterShared(_) => "OK",
        Command::Create => ["OK", EXISTS][usize::from(std::mem::replace(&mut db.has_own, true))],
        Command::Alter | Command::Drop | Command::DropWithKeys if !db.has_own => NO_INDEX,
        Command::Alter => ["OK", EXISTS][usize::from(std::mem::replace(&mut db.is_altered, true))],
        Command::Drop | Command::DropWithKeys => {
            (db.has_own, db.is_altered) = (false, false);
            db.keys = db.keys.map(|it| it.filter(|_| command == Command::Drop));
            "OK"
        }
        Command::Flush => {
            *db = Database::default();
            "OK"
        }
        Command::Swap => {
            state.swap(0, 1);
            "OK"
        }
        _ => {
            return vec![
                db.on_keys(command, is_json, span)
                    .unwrap_or_else(|| NO_KEY.to_owned()),
            ];
        }
    };
    vec![result.to_owned()]
}

impl Database {
    fn query(&self, query: Query) -> String {
        let mut all = Vec::from_iter(self.keys.into_iter().flatten());
        match query {
            Query::Scored | Query::Loaded => self.keys.map(shown).join(" "),
            _ if !self.has_own => NO_INDEX.to_owned(),
            Query::Page => {
                all.sort_by_key(|it| it.number);
                let page = Vec::from_iter(all.iter().skip(1).take(2).map(|it| shown(Some(*it))));
                format!("{} {}", all.len(), page.join(" "))
            }
            Query::Nearest => {
                all.retain(|it| it.vector.is_some());
                all.sort_by_key(|it| it.vector.map(|it| commands::distance(&it)));
                all.truncate(2);
                all.sort_by_key(|it| it.number);
                let rows = Vec::from_iter(all.iter().map(|it| shown(Some(*it))));
                format!("{} {}", all.len(), rows.join(" "))
            }
            Query::Sum => all.iter().map(|it| it.number).sum::<i64>().to_string(),
            Query::Count => (all.len() * usize::from(self.is_altered)).to_string(),
        }
    }

    /// Returns the number of new fields.
    fn put(&mut self, key: usize, number: i64) -> i64 {
        let old = self.keys[key];
        let expiry = old.and_then(|it| it.expiry);
        self.keys[key] = Some(Document {
            number,
            text: Some(number),
            vector: Some(commands::vector(number)),
            items: 1,
            expiry,
            text_expiry: None,
        });
        old.map_or(3, |it| {
            i64::from(it.text.is_none()) + i64::from(it.vector.is_none())
        })
    }

    /// The result of a command on keys; `None`: the error for a missing key.
    fn on_keys(&mut self, command: Command, is_json: bool, span: Span) -> Option<String> {
        let after = |ms: u64| {
            Some((
                span.0 + ms * 1_000_000,
                span.1.saturating_add(ms * 1_000_000),
            ))
        };
        let number =
            |it: Option<Document>| it.map_or_else(|| NIL.to_owned(), |it| it.number.to_string());
        let (keys, ok) = (&mut self.keys, Some("OK".to_owned()));
        let result = match command {
            Command::Put(key, number) if !is_json => self.put(key, number),
            Command::Put(one @ other, number) | Command::PutBoth(one, other, number) => {
                self.put(one, number);
                self.put(other, number);
                return ok;
            }
            Command::Add(key, _) if is_json && keys[key].is_none() => return None,
            Command::Add(key, amount) => {
                keys[key].get_or_insert_default().number += amount;
                keys[key]?.number
            }
            Command::Get(key) if let Some(it) = keys[key].filter(|_| is_json) => {
                return Some(
                    commands::json(it.number, it.text?, it.vector?, it.items).replace('"', ""),
                );
            }
            Command::Get(key) => return Some(number(keys[key])),
            Command::GetBoth(one, other) => {
                return Some([keys[one], keys[other]].map(number).join(" "));
            }
            Command::Delete(key) => keys[key].take().is_some().into(),
            Command::Rename(from, to) => {
                keys[to] = Some(keys[from].take()?);
                return ok;
            }
            Command::Expire(key, ms) => keys[key].as_mut().map_or(0, |it| {
                it.expiry = after(ms);
                1
            }),
            Command::ExpireText(key, ms) => keys[key]
                .as_mut()
                .filter(|it| it.text.is_some())
                .map_or(-2, |it| {
                    it.text_expiry = after(ms);
                    1
                }),
            Command::MergeText(key, number) => {
                keys[key].as_mut()?.text = Some(number);
                return ok;
            }
            Command::Append(key) => {
                keys[key].as_mut()?.items += 1;
                keys[key]?.items as i64
            }
            Command::RemoveFirst(key) => {
                keys[key]
                    .as_mut()
                    .filter(|it| it.items > 0)
                    .map_or(0, |it| {
                        it.items -= 1;
                        1
                    })
            }
            _ => unreachable!("{command:?} has no key"),
        };
        Some(result.to_string())
    }
}
