//! The commands of a client, and their texts.
//!
//! A hash has a number `n`, a text `t` and a vector `v`. A JSON document also has an array `l`.

use fastrand::Rng;

/// The keys of a group.
pub const KEYS: usize = 4;
/// The prefixes of all hashes and of all documents. The operator of moves also spreads them by their first letters.
pub const PREFIXES: [&str; 2] = ["book", "article"];
/// The vector of all queries.
pub const TARGET: &str = "ck";
/// Each element of an array.
const ITEM: &str = r#"{"item":[1,2.5,null]}"#;
/// Runs the commands in its arguments, of which each ends with a semicolon. A rejection precedes the first write,
/// or undoes the script. An index that lacks memory fails only its query.
const SCRIPT: &str = "local all, words = {}, {} for _, word in ipairs(ARGV) do \
    if word ~= ';' then words[#words + 1] = word else local it = redis.pcall(unpack(words)) \
    local err = type(it) == 'table' and it.err or '' \
    if err:find('^OOM') and not err:find('^OOM the index does') or err:find('^NOSPACE') then return it end \
    all[#all + 1] = it words = {} end end return all";

/// What the commands of a group, and the names of its keys and indexes, follow from.
#[derive(Debug, Clone, Copy, Default)]
pub struct Names {
    pub group: usize,
    pub is_json: bool,
    /// Whether its keys are in one shard. The operator spreads such tags also without the prefix of their index.
    pub has_tag: bool,
    /// Whether keys and fields expire, which is the same for all groups.
    pub has_expiry: bool,
    /// Its own databases, if it has any.
    pub databases: Option<[u8; 2]>,
}

impl Names {
    /// The name of the shared index, which is also its prefix.
    fn shared(self) -> &'static str {
        PREFIXES[usize::from(self.is_json)]
    }

    /// The same for the group's own index.
    fn own(self) -> String {
        match self.has_tag {
            true => format!("{}:{{k{}}}:", self.shared(), self.group),
            false => format!("{}:{}:", self.shared(), self.group),
        }
    }

    pub fn key(self, key: usize) -> String {
        format!("{}{key}", self.own())
    }
}

/// The text for a number: one to three owls, and up to three foxes.
pub fn words(number: i64) -> String {
    let [owls, foxes] = [number % 3, number % 4].map(|it| it as usize);
    format!("owl{}{}", ",owl".repeat(owls), ",fox".repeat(foxes))
}

/// The vector for a number: two letters, so that some keys have the same one.
pub fn vector(number: i64) -> [u8; 2] {
    [number % 5, number % 23].map(|it| b'a' + it as u8)
}

/// The squared distance of a vector from [`TARGET`].
pub fn distance(vector: &[u8]) -> u32 {
    vector
        .iter()
        .zip(TARGET.bytes())
        .map(|(one, other)| u32::from(one.abs_diff(other)).pow(2))
        .sum()
}

/// A query for so many neighbours of `$q`. It walks the whole graph, so it is exact.
pub fn nearest(count: usize) -> String {
    format!("*=>[KNN {count} @v $q EF_RUNTIME 999 HYBRID_POLICY BATCHES]")
}

/// A whole JSON document.
pub fn json(number: i64, text: i64, [x, y]: [u8; 2], items: usize) -> String {
    format!(
        r#"{{"n":{number},"t":"{}","l":[{}],"v":[{x},{y}]}}"#,
        words(text),
        vec![ITEM; items].join(",")
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Query {
    /// All documents of the shared index: with scores by FT.SEARCH, or by FT.AGGREGATE.
    Scored,
    Loaded,
    /// Of the own index: the second and third document by their numbers.
    Page,
    /// The sum of their numbers.
    Sum,
    /// The number of those with the field that [`Command::Alter`] adds.
    Count,
    /// The two whose vectors are nearest, by their numbers.
    Nearest,
}

impl Query {
    fn text(self, own: &str, shared: &str) -> String {
        match self {
            Query::Scored => {
                format!(
                    "FT.SEARCH {shared} fox|(-fox) VERBATIM WITHSCORES RETURN 2 n t LIMIT 0 9999 DIALECT 2"
                )
            }
            Query::Loaded => format!("FT.AGGREGATE {shared} * LOAD 3 @__key @n @t"),
            Query::Page => {
                format!("FT.SEARCH {own} * SORTBY n LIMIT 1 2 RETURN 2 n t")
            }
            Query::Sum => {
                format!("FT.AGGREGATE {own} * GROUPBY 0 REDUCE SUM 1 @n AS sum")
            }
            Query::Count => format!("FT.SEARCH {own} '@m:[-inf +inf]' LIMIT 0 0"),
            Query::Nearest => format!(
                "FT.SEARCH {own} '{}' SORTBY n RETURN 2 n t PARAMS 2 q {TARGET} DIALECT 2",
                nearest(2)
            ),
        }
    }

    pub fn is_shared(self) -> bool {
        matches!(self, Query::Scored | Query::Loaded)
    }
}

/// A command. Its first fields are keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Sets the number, and the text for it.
    Put(usize, i64),
    Add(usize, i64),
    Get(usize),
    Delete(usize),
    Rename(usize, usize),
    /// With milliseconds. Only the text of a hash can expire.
    Expire(usize, u64),
    ExpireText(usize, u64),
    /// Only for JSON.
    PutBoth(usize, usize, i64),
    GetBoth(usize, usize),
    MergeText(usize, i64),
    Append(usize),
    RemoveFirst(usize),
    Query(Query),
    CreateShared,
    /// Adds a field with a new name, so that the keys are scanned again.
    AlterShared(i64),
    /// These concern the own index.
    Create,
    Alter,
    Drop,
    /// Only in own databases.
    DropWithKeys,
    Flush,
    Swap,
}

impl Command {
    fn draw(rng: &mut Rng, names: Names) -> Command {
        let ([key, other], number) = (draw_keys(rng), rng.i64(1..1_000_000_000));
        let (is_json, has_databases) = (names.is_json, names.databases.is_some());
        match rng.u8(..100) {
            0..8 => Command::Add(key, rng.i64(1..1_000)),
            8..13 => Command::Get(key),
            13..16 => Command::Delete(key),
            16..25 => Command::Rename(key, other),
            25..28 if names.has_expiry => Command::Expire(key, rng.u64(1..2_500)),
            28..32 if names.has_expiry && !is_json => Command::ExpireText(key, rng.u64(1..2_500)),
            28..36 if is_json => Command::PutBoth(key, other, number),
            36..38 if is_json => Command::GetBoth(key, other),
            38..41 if is_json => Command::MergeText(key, number),
            41..47 if is_json => Command::Append(key),
            47..49 if is_json => Command::RemoveFirst(key),
            49..74 => {
                let queries = [
                    Query::Scored,
                    Query::Loaded,
                    Query::Page,
                    Query::Sum,
                    Query::Count,
                    Query::Nearest,
                ];
                Command::Query(rng.choice(queries).unwrap())
            }
            74 if rng.bool() => Command::CreateShared,
            74 => Command::AlterShared(number),
            75..79 => Command::Create,
            79 => Command::Alter,
            80 => Command::Drop,
            81 if has_databases => Command::DropWithKeys,
            82 if has_databases => Command::Flush,
            83..86 if has_databases => Command::Swap,
            _ => Command::Put(key, number),
        }
    }

    /// The keys that it may change, as bits.
    pub fn written(self) -> u8 {
        match self {
            Command::Put(key, _)
            | Command::Add(key, _)
            | Command::Delete(key)
            | Command::Expire(key, _)
            | Command::ExpireText(key, _)
            | Command::MergeText(key, _)
            | Command::Append(key)
            | Command::RemoveFirst(key) => 1 << key,
            Command::Rename(one, other) | Command::PutBoth(one, other, _) => 1 << one | 1 << other,
            _ => 0,
        }
    }

    fn text(self, names: Names) -> String {
        let (key, own, shared, is_json) = (
            |it| names.key(it),
            names.own(),
            names.shared(),
            names.is_json,
        );
        let (kind, root) = if is_json {
            ("JSON", "$.")
        } else {
            ("HASH", "")
        };
        let whole = |at, number| {
            format!(
                "{} $ '{}'",
                key(at),
                json(number, number, vector(number), 1)
            )
        };
        let create = |name: &str| {
            format!(
                "FT.CREATE {name} ON {kind} PREFIX 1 {name} SCHEMA {root}n AS n NUMERIC {root}t AS t TEXT NOSTEM \
                 {root}v AS v VECTOR HNSW 8 TYPE UINT8 DIM 2 DISTANCE_METRIC L2 M 4"
            )
        };
        match self {
            Command::Put(at, number) if is_json => format!("JSON.SET {}", whole(at, number)),
            Command::Put(at, number) => format!(
                "HSET {} n {number} t {} v {}",
                key(at),
                words(number),
                vector(number).escape_ascii()
            ),
            Command::Add(at, amount) if is_json => {
                format!("JSON.NUMINCRBY {} .n {amount}", key(at))
            }
            Command::Add(at, amount) => format!("HINCRBY {} n {amount}", key(at)),
            Command::Get(at) if is_json => format!("JSON.GET {}", key(at)),
            Command::Get(at) => format!("HGET {} n", key(at)),
            Command::Delete(at) if is_json => format!("JSON.DEL {}", key(at)),
            Command::Delete(at) => format!("DEL {}", key(at)),
            Command::Rename(from, to) => format!("RENAME {} {}", key(from), key(to)),
            Command::Expire(at, ms) => format!("PEXPIRE {} {ms}", key(at)),
            Command::ExpireText(at, ms) => format!("HPEXPIRE {} {ms} FIELDS 1 t", key(at)),
            Command::PutBoth(one, other, number) => {
                format!("JSON.MSET {} {}", whole(one, number), whole(other, number))
            }
            Command::GetBoth(one, other) => format!("JSON.MGET {} {} .n", key(one), key(other)),
            Command::MergeText(at, number) => {
                format!("JSON.MERGE {} $.t '\"{}\"'", key(at), words(number))
            }
            Command::Append(at) => format!("JSON.ARRAPPEND {} .l '{ITEM}'", key(at)),
            Command::RemoveFirst(at) => format!("JSON.DEL {} $.l[0]", key(at)),
            Command::Query(query) => query.text(&own, shared),
            Command::CreateShared => create(shared),
            Command::AlterShared(number) => {
                format!("FT.ALTER {shared} SCHEMA ADD {root}f AS f{number} TAG")
            }
            Command::Create => create(&own),
            Command::Alter => format!("FT.ALTER {own} SCHEMA ADD {root}n AS m NUMERIC"),
            Command::Drop => format!("FT.DROPINDEX {own}"),
            Command::DropWithKeys => format!("FT.DROPINDEX {own} DD"),
            Command::Flush => "FLUSHDB".to_owned(),
            Command::Swap => names
                .databases
                .map(|[one, other]| format!("SWAPDB {one} {other}"))
                .unwrap(),
        }
    }
}

/// Two different keys.
fn draw_keys(rng: &mut Rng) -> [usize; 2] {
    let key = rng.usize(..KEYS);
    [key, (key + rng.usize(1..KEYS)) % KEYS]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Alone,
    Transaction,
    /// With the keys that it declares, as bits.
    Script(u8),
}

/// Commands that take effect together.
#[derive(Debug, Clone)]
pub struct Unit {
    pub form: Form,
    pub commands: Vec<Command>,
}

impl Unit {
    pub fn alone(command: Command) -> Unit {
        Unit {
            form: Form::Alone,
            commands: vec![command],
        }
    }

    pub fn draw(rng: &mut Rng, names: Names) -> Unit {
        let form = match rng.u8(..10) {
            0 | 1 => Form::Transaction,
            2 => Form::Script(rng.u8(..1 << KEYS)),
            _ => return Unit::alone(Command::draw(rng, names)),
        };
        let ([from, to], amount) = (draw_keys(rng), rng.i64(1..1_000));
        let commands = match rng.bool() {
            true => vec![Command::Add(from, -amount), Command::Add(to, amount)],
            false => (0..rng.u8(1..=4))
                .map(|_| Command::draw(rng, names))
                .collect(),
        };
        Unit { form, commands }
    }

    /// Its lines.
    pub fn text(&self, names: Names) -> String {
        let texts = Vec::from_iter(self.commands.iter().map(|it| it.text(names)));
        match self.form {
            Form::Alone => texts.concat(),
            Form::Transaction => format!("MULTI\n{}\nEXEC", texts.join("\n")),
            Form::Script(declared) => {
                let keys = (0..KEYS).filter(|it| declared & 1 << it != 0);
                let keys = Vec::from_iter(keys.map(|it| names.key(it)));
                format!(
                    "EVAL \"{SCRIPT}\" {} {} {} ;",
                    keys.len(),
                    keys.join(" "),
                    texts.join(" ; ")
                )
            }
        }
    }
}
