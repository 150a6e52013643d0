//! Keys of any type, and the keyspace: commands, operations and parsers.

use std::ops::RangeInclusive;

use super::data::{ArgumentError, Call, Command, Counted, Many, Parsed};
use super::migrate::{self, Migrate};
use super::op::{Action, ExpireCondition, TtlForm};
use super::operands::Page;
use super::parse::{
    INVALID_SLOT, NOT_INTEGER, SYNTAX, as_c_string, cursor, database, integer, invalid_expire, is,
    pattern,
};
use super::sort::{self, Pattern, Sort, SortOption};
use crate::slot::SLOTS;
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! generic_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Del(generic::del) "del" -2 [WRITE] ALL Keyspace "1.0.0"
            {Write Leader Movable [RM DELETE] []} "O(N) where N is the number of keys, plus the time to free their values"
            "key [key ...]"
            "Deletes keys; returns how many existed.",
        Unlink(generic::del) "unlink" -2 [WRITE FAST] ALL Keyspace "4.0.0"
            {Write Leader Movable [RM DELETE] []} "O(N) where N is the number of keys, plus the time to free their values"
            "key [key ...]"
            "Deletes keys; returns how many existed.",
        Exists(generic::exists) "exists" -2 [READONLY FAST] ALL Keyspace "1.0.0"
            {Read Leader Movable [RO] []} "O(N) where N is the number of keys"
            "key [key ...]"
            "Returns how many of the keys exist; a key given twice counts twice.",
        Touch(generic::touch) "touch" -2 [READONLY FAST] ALL Keyspace "3.2.1"
            {Read Leader Movable [RO] []} "O(N) where N is the number of keys"
            "key [key ...]"
            "Updates the access time of keys; returns how many exist.",
        Type(generic::type_of) "type" 2 [READONLY FAST] ONE Keyspace "1.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the type of a value: string, list, set, zset, hash, stream or none.",
        Rename(generic::rename) "rename" 3 [WRITE] TWO Keyspace "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE, OW UPDATE] []}
            "O(1) within a shard; otherwise O(N) where N is the size of the value"
            "key newkey"
            "Renames a key, replacing the one that has the new name.",
        Renamenx(generic::rename_nx) "renamenx" 3 [WRITE FAST] TWO Keyspace "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE, OW INSERT] []}
            "O(1) within a shard; otherwise O(N) where N is the size of the value"
            "key newkey"
            "Renames a key unless the new name exists; returns 1 or 0.",
        Copy(generic::copy) "copy" -3 [WRITE DENYOOM] TWO Keyspace "6.2.0"
            {Write Leader Movable [RO ACCESS, OW UPDATE] []}
            "O(1) within a shard; otherwise O(N) where N is the size of the value"
            "source destination [DB destination-db] [REPLACE]"
            "Copies a value with its expiry; returns 1 or 0.",
        Dump(generic::dump) "dump" 2 [READONLY] ONE Keyspace "2.6.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(N) where N is the size of the value"
            "key"
            "Returns a value in a form that RESTORE accepts, also that of Redis.",
        Restore(generic::restore) "restore" -4 [WRITE DENYOOM DANGEROUS] ONE Keyspace "2.6.0"
            {Write Leader Movable [OW UPDATE] []} "O(N*log(N)) where N is the size of the value; O(N) for a string"
            "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"
            "Creates a key from a value that DUMP has returned; ttl in milliseconds, 0: none.",
        RestoreAsking(generic::restore) "restore-asking" -4 [WRITE DENYOOM DANGEROUS] ONE Keyspace "3.0.0"
            {Write Leader Movable [OW UPDATE] []} "O(N*log(N)) where N is the size of the value; O(N) for a string"
            "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"
            "The same as RESTORE; MIGRATE of a Redis Cluster sends it.",
        Migrate(generic::migrate) "migrate" -6 [WRITE DANGEROUS NOSCRIPT NO_MULTI] MIGRATED Keyspace "2.6.0"
            {Write Leader Movable [RW ACCESS DELETE] [Varying]} "O(N) where N is the total size of the values"
            "host port key db milliseconds [COPY] [REPLACE] [AUTH password|AUTH2 username password] [KEYS key [key ...]]"
            "Moves keys to another server; with KEYS, the third argument is empty.",
        Randomkey(generic::random_key) "randomkey" 1 [READONLY] NONE Keyspace "1.0.0"
            {Read AllShards Movable [] [Varying]} "O(1)"
            ""
            "Returns a random key, or nil if there is none.",
        Keys(generic::keys) "keys" 2 [READONLY DANGEROUS] NONE Keyspace "1.0.0"
            {Read AllShards Movable [] [AnyOrder]} "O(N) where N is the number of keys in the database"
            "pattern"
            "Returns all keys that match a pattern; SCAN does it in steps.",
        Scan(generic::scan) "scan" -2 [READONLY] NONE Keyspace "2.8.0"
            {Read AllShards Movable [] [Varying]} "O(COUNT) for a call, O(N) for a complete iteration over N keys"
            "cursor [MATCH pattern] [COUNT count] [TYPE type]"
            "Iterates over the keys in steps.",
        Clusterscan(generic::scan) "clusterscan" -2 [READONLY] NONE Keyspace "9.1.0"
            {Read AllShards Movable [] [Varying]} "O(COUNT) for a call, O(N) for a complete iteration over N keys"
            "cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]"
            "The same as SCAN, whose permission it needs too; with SLOT, it returns the keys of one hash slot.",
        Dbsize(generic::db_size) "dbsize" 1 [READONLY FAST] NONE Keyspace "1.0.0"
            {Read AllShards Movable [] []} "O(1)"
            ""
            "Returns the number of keys in the database.",
        Flushall(generic::flush) "flushall" -1 [WRITE DANGEROUS] NONE Keyspace "1.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of keys, whose memory another thread frees"
            "[ASYNC|SYNC]"
            "Deletes all keys.",
        Flushdb(generic::flush) "flushdb" -1 [WRITE DANGEROUS] NONE Keyspace "1.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of keys, whose memory another thread frees"
            "[ASYNC|SYNC]"
            "Deletes all keys of the database.",
        Move(generic::move_key) "move" 3 [WRITE FAST] ONE Keyspace "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key db"
            "Moves a key to another database; returns 1 or 0.",
        Swapdb(generic::swap_databases) "swapdb" 3 [WRITE FAST DANGEROUS] NONE Keyspace "4.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of watched keys and blocked clients"
            "index1 index2"
            "Exchanges two databases.",
        Expire(generic::expire) "expire" -3 [WRITE FAST] ONE Keyspace "1.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key seconds [NX|XX|GT|LT]"
            "Sets a key to expire after some seconds; returns 1 or 0.",
        Pexpire(generic::pexpire) "pexpire" -3 [WRITE FAST] ONE Keyspace "2.6.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key milliseconds [NX|XX|GT|LT]"
            "Sets a key to expire after some milliseconds; returns 1 or 0.",
        Expireat(generic::expire_at) "expireat" -3 [WRITE FAST] ONE Keyspace "1.2.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key unix-seconds [NX|XX|GT|LT]"
            "Sets a key to expire at a time; returns 1 or 0.",
        Pexpireat(generic::pexpire_at) "pexpireat" -3 [WRITE FAST] ONE Keyspace "2.6.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key unix-milliseconds [NX|XX|GT|LT]"
            "Sets a key to expire at a time in milliseconds; returns 1 or 0.",
        Ttl(generic::ttl) "ttl" 2 [READONLY FAST] ONE Keyspace "1.0.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(1)"
            "key"
            "Returns the seconds until a key expires; -1 without expiry, -2 without the key.",
        Pttl(generic::pttl) "pttl" 2 [READONLY FAST] ONE Keyspace "2.6.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(1)"
            "key"
            "Returns the milliseconds until a key expires; -1 without expiry, -2 without the key.",
        Expiretime(generic::expire_time) "expiretime" 2 [READONLY FAST] ONE Keyspace "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the unix time at which a key expires; -1 without expiry, -2 without the key.",
        Pexpiretime(generic::pexpire_time) "pexpiretime" 2 [READONLY FAST] ONE Keyspace "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "As EXPIRETIME, in milliseconds.",
        Persist(generic::persist) "persist" 2 [WRITE FAST] ONE Keyspace "2.2.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key"
            "Removes the expiry of a key; returns 1 or 0.",
        Sort(generic::sort) "sort" -2 [WRITE DENYOOM DANGEROUS] SORTED Keyspace "1.0.0"
            {Write Leader Movable [RO ACCESS, OW UPDATE] []} "O(N*log(N)) where N is the number of elements"
            "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA] [STORE destination]"
            "Returns the elements of a list, set or sorted set in order, or other keys named by them; STORE stores them as a list.",
        SortRo(generic::sort) "sort_ro" -2 [READONLY DANGEROUS] ONE Keyspace "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N*log(N)) where N is the number of elements"
            "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA]"
            "As SORT, but stores nothing.",
        ObjectEncoding(generic::encoding) "object|encoding" 3 [READONLY] SECOND Keyspace "2.2.3"
            {Read Leader Movable [RO] [Varying]} "O(1)"
            "key"
            "Returns the encoding of a value, such as int, embstr, raw or listpack.",
        ObjectFreq(generic::frequency) "object|freq" 3 [READONLY] SECOND Keyspace "4.0.0"
            {Read Leader Movable [RO] [Varying]} "O(1)"
            "key"
            "Returns the access counter of a key; needs a maxmemory-policy with lfu.",
        ObjectIdletime(generic::idle_time) "object|idletime" 3 [READONLY] SECOND Keyspace "2.2.3"
            {Read Leader Movable [RO] [Varying]} "O(1)"
            "key"
            "Returns the seconds since the last access to a key.",
        ObjectRefcount(generic::ref_count) "object|refcount" 3 [READONLY] SECOND Keyspace "2.2.3"
            {Read Leader Movable [RO] [Varying]} "O(1)"
            "key"
            "Returns the number of references to a value.",
        MemoryUsage(generic::memory_usage) "memory|usage" -3 [READONLY] SECOND Server "4.0.0"
            {Read Leader Movable [RO] []} "O(1), because each value counts its bytes"
            "key [SAMPLES count] [WITHCOLD]"
            "Returns the bytes that a key and its value take.",
        DebugObject(generic::debug_object) "debug|object" 3 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            {Read OwnNode Movable [] [Varying]} "O(1)"
            "key"
            "Shows the internals of a key in this node's replica.",
        ClusterCountkeysinslot(generic::count_keys_in_slot) "cluster|countkeysinslot" 3 [] NONE Cluster "3.0.0"
            {Read Leader Movable [] []} "O(N) where N is the number of keys in the shard"
            "slot"
            "Returns the number of keys in a slot; scans all keys of its shard.",
        ClusterGetkeysinslot(generic::get_keys_in_slot) "cluster|getkeysinslot" 4 [] NONE Cluster "3.0.0"
            {Read Leader Movable [] [Varying]} "O(N) where N is the number of keys in the shard"
            "slot count"
            "Returns up to count keys of a slot; scans keys of its shard.",
    ] $($rest)* } };
}

macro_rules! generic_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// 1 if the key exists, else 0.
            Any Exists,
            /// As `Exists`, and updates the access time.
            Any Touch,
            /// The name of the type or `none`, as a status.
            Any Type,
            /// Time to live: -2 without the key, -1 without an expiry, else the time in this form.
            Any Ttl { form: TtlForm },
            /// The name of the encoding; nil without the key. Does not update the access time.
            Any Encoding,
            /// The value as DUMP returns it; nil without the key.
            Any Dump { ahead_ms: u64 },
            /// Seconds since the last access; nil without the key. Does not update the access time.
            Any IdleTime,
            /// Number of references in Redis (2147483647 for shared small integers); nil without the key.
            Any RefCount,
            /// Redis's error without an LFU policy; nil without the key.
            Any Frequency,
            /// Bytes of memory that the key takes, and of its cold value or chunks if `with_cold` is set; nil without
            /// the key. Does not update the access time.
            Any MemoryUsage { with_cold: bool },
            /// Redis's DEBUG OBJECT line as a status; an error without the key. Does not update the access time.
            Any DebugObject,
            /// What a [module type](super::modules) replies.
            Module ModuleRead { call: ModuleCall<'a> },
        ]
        [$($writes)*
            /// 1 or 0; deletes the key.
            0x0a "DEL" Any Del,
            /// 1, or 0 if the key does not exist or the condition is not met; sets the expiry. A time that is not
            /// after the time of the operation deletes the key (event `del`).
            0x0b "PEXPIREAT" Any Expire { at_ms: i64, condition: Option<ExpireCondition> },
            /// 1, or 0 if there was no expiry; removes it.
            0x0c "PERSIST" Any Persist,
            /// No reply; stores a value as it is, replacing an existing one. Part of RENAME, COPY and BITOP; `event`
            /// is its keyspace notification.
            0x0e "SET" Any Put { event: Event, encoding: Encoding, value: &'a [u8], expire_at_ms: Option<u64> },
            /// No reply; removes the key. Part of RENAME; `event` as in `Put`.
            0x0f "DEL" Any Remove { event: Event },
            /// What a [module type](super::modules) replies.
            0x7b "" Module ModuleWrite { call: ModuleCall<'a> },
        ]
        $($rest)*
    } };
}

/// DEL, EXISTS and TOUCH of one key are one operation; of several, a sum.
fn count<'a>(call: Call<'a>, one: Action<'a>, what: Counted) -> Parsed<'a> {
    if call.args.len() == 2 {
        return call.one(one);
    }
    let keys = call.args.skip(1);
    Ok(Command::Many(Many::Count { what, keys }))
}

pub(super) fn del(call: Call<'_>) -> Parsed<'_> {
    count(call, Action::Del, Counted::Del)
}

pub(super) fn exists(call: Call<'_>) -> Parsed<'_> {
    count(call, Action::Exists, Counted::Exists)
}

pub(super) fn touch(call: Call<'_>) -> Parsed<'_> {
    count(call, Action::Touch, Counted::Touch)
}

pub(super) fn dump(call: Call<'_>) -> Parsed<'_> {
    let ahead_ms = call.time.ahead_ms;
    call.one(Action::Dump { ahead_ms })
}

pub(super) fn restore(call: Call<'_>) -> Parsed<'_> {
    let (mut replace, mut is_absolute) = (false, false);
    let (mut idle_seconds, mut frequency) = (None, None);
    let mut words = call.args.skip(4).iter();
    while let Some(word) = words.next() {
        let mut number = |range: RangeInclusive<i64>, error| match words.next().map(integer) {
            None => Err(SYNTAX),
            Some(Ok(number)) if range.contains(&number) => Ok(number.unsigned_abs()),
            Some(Ok(_)) => Err(ArgumentError::new(error)),
            Some(Err(error)) => Err(error),
        };
        match () {
            () if is(word, "REPLACE") => replace = true,
            () if is(word, "ABSTTL") => is_absolute = true,
            () if is(word, "IDLETIME") && frequency.is_none() => {
                idle_seconds = Some(number(
                    0..=i64::MAX,
                    "ERR Invalid IDLETIME value, must be >= 0",
                )?);
            }
            () if is(word, "FREQ") && idle_seconds.is_none() => {
                frequency =
                    Some(number(0..=255, "ERR Invalid FREQ value, must be >= 0 and <= 255")? as u8);
            }
            () => return Err(SYNTAX),
        }
    }
    let ttl_ms = u64::try_from(integer(call.args.at(2))?)
        .map_err(|_| ArgumentError::new("ERR Invalid TTL value, must be >= 0"))?;
    let base_ms = match is_absolute {
        true => call.time.ahead_ms,
        false => call.time.at_ms,
    };
    Ok(Command::Many(Many::Restore {
        key: call.key,
        payload: call.args.at(3),
        expire_at_ms: (ttl_ms > 0).then(|| base_ms.saturating_add(ttl_ms)),
        ahead_ms: call.time.ahead_ms,
        replace,
        idle_seconds,
        frequency,
    }))
}

pub(super) fn type_of(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Type)
}

fn rename_if(call: Call<'_>, only_if_absent: bool) -> Parsed<'_> {
    Ok(Command::Many(Many::Rename {
        from: call.args.at(1),
        to: call.args.at(2),
        only_if_absent,
    }))
}

pub(super) fn rename(call: Call<'_>) -> Parsed<'_> {
    rename_if(call, false)
}

pub(super) fn rename_nx(call: Call<'_>) -> Parsed<'_> {
    rename_if(call, true)
}

pub(super) fn copy(call: Call<'_>) -> Parsed<'_> {
    let (mut replace, mut to_db) = (false, call.db);
    let mut options = call.args.skip(3).iter();
    while let Some(word) = options.next() {
        if is(word, "REPLACE") {
            replace = true;
        } else if is(word, "DB") {
            to_db = database(integer(options.next().ok_or(SYNTAX)?)?)?;
        } else {
            return Err(SYNTAX);
        }
    }
    let (from, to) = (call.args.at(1), call.args.at(2));
    match (from, call.db) == (to, to_db) {
        true => Err(SAME_OBJECT),
        false => Ok(Command::Many(Many::Copy {
            from,
            to,
            to_db,
            replace,
        })),
    }
}

const SAME_OBJECT: ArgumentError =
    ArgumentError::new("ERR source and destination objects are the same");

pub(super) fn move_key(call: Call<'_>) -> Parsed<'_> {
    let key = call.args.at(1);
    let to_db = database(integer(call.args.at(2))?)?;
    match to_db == call.db {
        true => Err(SAME_OBJECT),
        false => Ok(Command::Many(Many::Move { key, to_db })),
    }
}

pub(super) fn swap_databases(call: Call<'_>) -> Parsed<'_> {
    let index = |at: usize, error: &'static str| {
        number::parse_i64(call.args.at(at)).ok_or(ArgumentError::new(error))
    };
    let one = index(1, "ERR invalid first DB index")?;
    let other = index(2, "ERR invalid second DB index")?;
    let (one, other) = (database(one)?, database(other)?);
    Ok(Command::Many(Many::SwapDatabases { one, other }))
}

pub(super) fn migrate(call: Call<'_>) -> Parsed<'_> {
    const TWO_FORMS: ArgumentError = ArgumentError::new(
        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
    );
    /// Instead of a timeout that is not positive.
    const TIMEOUT_MS: u64 = 1_000;
    let (args, keys) = (call.args, migrate::key_positions(call.args));
    let (mut is_copy, mut replace, mut login) = (false, false, args.take(0));
    let mut rest = args.skip(migrate::OPTIONS_AT);
    while let Some(word) = rest.get(0) {
        let operands = migrate::operands(word);
        match () {
            () if is(word, "COPY") => is_copy = true,
            () if is(word, "REPLACE") => replace = true,
            () if is(word, "KEYS") && call.key.is_empty() => break,
            () if is(word, "KEYS") => return Err(TWO_FORMS),
            () if (1..rest.len()).contains(&operands) => login = rest.skip(1).take(operands),
            () => return Err(SYNTAX),
        }
        rest = rest.skip(1 + operands);
    }
    let (timeout_ms, db) = (integer(args.at(5))?, integer(args.at(4))?);
    let port = u16::try_from(integer(args.at(2))?).map_err(|_| NOT_INTEGER)?;
    let host = String::from_utf8_lossy(args.at(1));
    Ok(Command::Many(Many::Migrate(Box::new(Migrate {
        target: match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        },
        keys: args.skip(keys.start).take(keys.len()),
        db,
        timeout_ms: u64::try_from(timeout_ms)
            .ok()
            .filter(|&ms| ms > 0)
            .unwrap_or(TIMEOUT_MS),
        is_copy,
        replace,
        login,
    }))))
}

pub(super) fn random_key(_: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::RandomKey))
}

pub(super) fn keys(call: Call<'_>) -> Parsed<'_> {
    let pattern = pattern(call.args.at(1))?;
    Ok(Command::Many(Many::Keys { pattern }))
}

pub(super) fn scan(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let cursor = cursor(args.at(1))?;
    let (mut matching, mut count, mut of_type) = (None, 10, None);
    let mut only_slot = None;
    let mut options = args.skip(2).iter();
    while let (Some(word), Some(value)) = (options.next(), options.next()) {
        match () {
            () if is(word, "COUNT") => {
                count = usize::try_from(integer(value)?)
                    .ok()
                    .filter(|&count| count > 0)
                    .ok_or(SYNTAX)?;
            }
            () if is(word, "MATCH") => {
                matching = Some(pattern(value)?).filter(|&pattern| pattern != b"*");
            }
            () if is(word, "TYPE") => of_type = Some(value),
            () if is(word, "SLOT") && call.name == "clusterscan" => {
                let slot = slot(value)
                    .ok()
                    .flatten()
                    .ok_or(ArgumentError::new(INVALID_SLOT))?;
                if only_slot.replace(slot).is_some() {
                    return Err(ArgumentError::new(
                        "ERR SLOT option can only be specified once",
                    ));
                }
            }
            () => return Err(SYNTAX),
        }
    }
    match args.len().is_multiple_of(2) {
        true => Ok(Command::Many(Many::Scan {
            cursor,
            pattern: matching,
            count,
            of_type,
            slot: only_slot,
        })),
        false => Err(SYNTAX),
    }
}

pub(super) fn db_size(_: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::DbSize))
}

pub(super) fn flush(call: Call<'_>) -> Parsed<'_> {
    let is_mode = |word| is(word, "SYNC") || is(word, "ASYNC");
    match call.args.get(1) {
        Some(word) if call.args.len() > 2 || !is_mode(word) => Err(SYNTAX),
        _ if call.name == "flushdb" => Ok(Command::Many(Many::FlushDatabase)),
        _ => Ok(Command::Many(Many::Flush)),
    }
}

fn set_expiry(call: Call<'_>, unit_ms: i64, base_ms: u64) -> Parsed<'_> {
    let condition = expire_condition(call.args.skip(3))?;
    let at_ms = integer(call.args.at(2))?
        .checked_mul(unit_ms)
        .and_then(|ms| ms.checked_add_unsigned(base_ms))
        .ok_or_else(|| invalid_expire(call.name))?;
    call.one(Action::Expire { at_ms, condition })
}

pub(super) fn expire(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1000, call.time.at_ms)
}

pub(super) fn pexpire(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1, call.time.at_ms)
}

pub(super) fn expire_at(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1000, call.time.ahead_ms)
}

pub(super) fn pexpire_at(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1, call.time.ahead_ms)
}

fn expire_condition(words: Args<'_>) -> Result<Option<ExpireCondition>, ArgumentError> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for word in words.iter() {
        match () {
            () if is(word, "NX") => nx = true,
            () if is(word, "XX") => xx = true,
            () if is(word, "GT") => gt = true,
            () if is(word, "LT") => lt = true,
            () => {
                return Err([b"ERR Unsupported option ", as_c_string(word)]
                    .concat()
                    .into());
            }
        }
    }
    if nx && (xx || gt || lt) {
        return Err(ArgumentError::new(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if gt && lt {
        return Err(ArgumentError::new(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    Ok(match (xx, gt, lt) {
        (true, true, _) => Some(ExpireCondition::PresentAndLater),
        (true, _, true) => Some(ExpireCondition::PresentAndEarlier),
        (true, ..) => Some(ExpireCondition::Present),
        (_, true, _) => Some(ExpireCondition::Later),
        (.., true) => Some(ExpireCondition::Earlier),
        _ => nx.then_some(ExpireCondition::Absent),
    })
}

pub(super) fn ttl(call: Call<'_>) -> Parsed<'_> {
    let form = TtlForm::Seconds;
    call.one(Action::Ttl { form })
}

pub(super) fn pttl(call: Call<'_>) -> Parsed<'_> {
    let form = TtlForm::Milliseconds;
    call.one(Action::Ttl { form })
}

pub(super) fn expire_time(call: Call<'_>) -> Parsed<'_> {
    let ahead_ms = call.time.ahead_ms;
    let form = TtlForm::UnixSeconds { ahead_ms };
    call.one(Action::Ttl { form })
}

pub(super) fn pexpire_time(call: Call<'_>) -> Parsed<'_> {
    let ahead_ms = call.time.ahead_ms;
    let form = TtlForm::UnixMilliseconds { ahead_ms };
    call.one(Action::Ttl { form })
}

pub(super) fn persist(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Persist)
}

pub(super) fn sort(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let can_store = call.name == "sort";
    let mut sort = Sort {
        key: call.key,
        by: Pattern::Element,
        is_alphabetical: false,
        page: Page {
            is_reversed: false,
            offset: 0,
            limit: usize::MAX,
        },
        get: Vec::new(),
        to: None,
    };
    for (option, at) in sort::options(args) {
        match option {
            SortOption::Ascending => sort.page.is_reversed = false,
            SortOption::Descending => sort.page.is_reversed = true,
            SortOption::Alphabetical => sort.is_alphabetical = true,
            SortOption::Limit => {
                let (offset, limit) = (integer(args.at(at))?, integer(args.at(at + 1))?);
                sort.page.offset = usize::try_from(offset).unwrap_or(0);
                sort.page.limit = usize::try_from(limit).unwrap_or(usize::MAX);
            }
            // A constant prevails over other patterns.
            SortOption::By if sort.by == Pattern::Constant => {}
            SortOption::By => {
                sort.by = match Pattern::new(args.at(at)) {
                    Pattern::Element => Pattern::Constant,
                    pattern => pattern,
                };
            }
            SortOption::Get => sort.get.push(Pattern::new(args.at(at))),
            SortOption::Store if can_store => sort.to = Some(args.at(at)),
            SortOption::Store | SortOption::Invalid => return Err(SYNTAX),
        }
    }
    Ok(Command::Many(Many::Sort(Box::new(sort))))
}

pub(super) fn encoding(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Encoding)
}

pub(super) fn frequency(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Frequency)
}

pub(super) fn idle_time(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::IdleTime)
}

pub(super) fn ref_count(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::RefCount)
}

pub(super) fn memory_usage(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let last = args.get(args.len() - 1);
    let with_cold = matches!(args.len(), 4 | 6) && last.is_some_and(|word| is(word, "WITHCOLD"));
    let len = args.len() - usize::from(with_cold);
    match (args.get(3), args.get(4), len) {
        (_, _, 3) => {}
        (Some(word), Some(samples), 5) if is(word, "SAMPLES") && integer(samples)? >= 0 => {}
        _ => return Err(SYNTAX),
    }
    call.one(Action::MemoryUsage { with_cold })
}

/// Redis declares no key for DEBUG OBJECT, so that the table has none either.
pub(super) fn debug_object(call: Call<'_>) -> Parsed<'_> {
    let key = call.args.at(2);
    Call { key, ..call }.one(Action::DebugObject)
}

/// A slot, if the argument is one; an error if it is no integer.
fn slot(text: &[u8]) -> Result<Option<u16>, ArgumentError> {
    let slot = u16::try_from(integer(text)?).ok();
    Ok(slot.filter(|&slot| slot < SLOTS))
}

pub(super) fn count_keys_in_slot(call: Call<'_>) -> Parsed<'_> {
    let slot = slot(call.args.at(2))?.ok_or(ArgumentError::new("ERR Invalid slot"))?;
    Ok(Command::Many(Many::CountKeysInSlot { slot }))
}

pub(super) fn get_keys_in_slot(call: Call<'_>) -> Parsed<'_> {
    let (slot, count) = (slot(call.args.at(2))?, integer(call.args.at(3))?);
    match (slot, usize::try_from(count)) {
        (Some(slot), Ok(count)) => Ok(Command::Many(Many::GetKeysInSlot { slot, count })),
        _ => Err(ArgumentError::new("ERR Invalid slot or number of keys")),
    }
}

#[cfg(test)]
mod tests {
    use crate::command::data::Time;
    use crate::command::{parse, table};
    use crate::wire::request::OwnedArgs;

    #[test]
    fn slots_and_counts_are_checked() {
        for (request, error) in [
            ("CLUSTER COUNTKEYSINSLOT 16383", None),
            ("CLUSTER COUNTKEYSINSLOT 16384", Some("ERR Invalid slot")),
            ("CLUSTER COUNTKEYSINSLOT -1", Some("ERR Invalid slot")),
            ("CLUSTER GETKEYSINSLOT 0 0", None),
            (
                "CLUSTER GETKEYSINSLOT 0 -1",
                Some("ERR Invalid slot or number of keys"),
            ),
            (
                "CLUSTER GETKEYSINSLOT 16384 x",
                Some("ERR value is not an integer or out of range"),
            ),
        ] {
            let mut args = OwnedArgs::default();
            request
                .split(' ')
                .for_each(|word| args.push(word.as_bytes()));
            let args = args.args();
            let spec = table::find_sub(table::find(b"cluster").unwrap(), args.at(1)).unwrap();
            let parsed = parse::data(spec, args, Time::default(), 0).expect("a data command");
            let text = parsed.err().map(|error| error.text.into_owned());
            assert_eq!(text.as_deref(), error.map(str::as_bytes), "{request}");
        }
    }
}
