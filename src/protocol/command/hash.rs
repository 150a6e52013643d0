//! Hashes: commands, operations and parsers.

use rustc_apfloat::Float;

use super::collection;
use super::data::{ArgumentError, Call, Parsed};
use super::op::{Action, ValueType};
use super::operands::HashPart;
use super::parse::{NOT_A_FLOAT, integer, wrong_arity};

const NOT_FINITE: ArgumentError = ArgumentError::new("ERR value is NaN or Infinity");

macro_rules! hash_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Hset(hash::set) "hset" -4 [WRITE DENYOOM FAST] ONE Hash "2.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key field value [field value ...]"
            "Sets fields of a hash; returns how many are new.",
        Hsetnx(hash::set_nx) "hsetnx" 4 [WRITE DENYOOM FAST] ONE Hash "2.0.0"
            {Write Leader Movable [RW INSERT] []} "O(log(N)) where N is the number of fields"
            "key field value"
            "Sets a field of a hash unless it exists; returns 1 or 0.",
        Hmset(hash::set_many) "hmset" -4 [WRITE DENYOOM FAST] ONE Hash "2.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key field value [field value ...]"
            "As HSET, but returns OK.",
        Hget(hash::get) "hget" 3 [READONLY FAST] ONE Hash "2.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of fields"
            "key field"
            "Returns the value of a field, or nil.",
        Hmget(hash::get_many) "hmget" -3 [READONLY FAST] ONE Hash "2.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given fields and a hash of N"
            "key field [field ...]"
            "Returns the values of several fields, nil for absent ones.",
        Hgetall(hash::get_all) "hgetall" 2 [READONLY] ONE Hash "2.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(N) where N is the number of fields"
            "key"
            "Returns all fields of a hash and their values.",
        Hkeys(hash::keys) "hkeys" 2 [READONLY] ONE Hash "2.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(N) where N is the number of fields"
            "key"
            "Returns the names of all fields.",
        Hvals(hash::values) "hvals" 2 [READONLY] ONE Hash "2.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(N) where N is the number of fields"
            "key"
            "Returns the values of all fields.",
        Hlen(hash::len) "hlen" 2 [READONLY FAST] ONE Hash "2.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the number of fields.",
        Hexists(hash::exists) "hexists" 3 [READONLY FAST] ONE Hash "2.0.0"
            {Read Leader Movable [RO] []} "O(log(N)) where N is the number of fields"
            "key field"
            "Returns whether a field exists: 1 or 0.",
        Hstrlen(hash::strlen) "hstrlen" 3 [READONLY FAST] ONE Hash "3.2.0"
            {Read Leader Movable [RO] []} "O(log(N)) where N is the number of fields"
            "key field"
            "Returns the length of the value of a field.",
        Hdel(hash::del) "hdel" -3 [WRITE FAST] ONE Hash "2.0.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key field [field ...]"
            "Deletes fields; returns how many existed.",
        Hincrby(hash::incr_by) "hincrby" 4 [WRITE DENYOOM FAST] ONE Hash "2.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(log(N)) where N is the number of fields"
            "key field increment"
            "Adds to an integer in a field; returns the new value.",
        Hincrbyfloat(hash::incr_by_float) "hincrbyfloat" 4 [WRITE DENYOOM FAST] ONE Hash "2.6.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(log(N)) where N is the number of fields"
            "key field increment"
            "Adds to a floating-point number in a field; returns the new value.",
        Hrandfield(hash::random) "hrandfield" -2 [READONLY] ONE Hash "6.2.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M returned fields of N"
            "key [count [WITHVALUES]]"
            "Returns random fields.",
        Hscan(hash::scan) "hscan" -3 [READONLY] ONE Hash "2.8.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(log(N)+COUNT) for a call, where N is the number of elements"
            "key cursor [MATCH pattern] [COUNT count] [NOVALUES]"
            "Iterates over the fields of a hash in steps.",
        Hexpire(field_expiry::expire) "hexpire" -6 [WRITE FAST] ONE Hash "7.4.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]"
            "Sets when fields expire, in seconds from now; returns 1 for each that it set.",
        Hpexpire(field_expiry::pexpire) "hpexpire" -6 [WRITE FAST] ONE Hash "7.4.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]"
            "As HEXPIRE, in milliseconds.",
        Hexpireat(field_expiry::expire_at_seconds) "hexpireat" -6 [WRITE FAST] ONE Hash "7.4.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]"
            "As HEXPIRE, at a Unix time.",
        Hpexpireat(field_expiry::expire_at_ms) "hpexpireat" -6 [WRITE FAST] ONE Hash "7.4.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]"
            "As HEXPIREAT, in milliseconds.",
        Httl(field_expiry::ttl) "httl" -5 [READONLY FAST] ONE Hash "7.4.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "Returns the seconds until fields expire, -1 without an expiry, -2 without the field.",
        Hpttl(field_expiry::pttl) "hpttl" -5 [READONLY FAST] ONE Hash "7.4.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "As HTTL, in milliseconds.",
        Hexpiretime(field_expiry::expire_time) "hexpiretime" -5 [READONLY FAST] ONE Hash "7.4.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "Returns the Unix times at which fields expire; otherwise as HTTL.",
        Hpexpiretime(field_expiry::pexpire_time) "hpexpiretime" -5 [READONLY FAST] ONE Hash "7.4.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "As HEXPIRETIME, in milliseconds.",
        Hpersist(field_expiry::persist) "hpersist" -5 [WRITE FAST] ONE Hash "7.4.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "Removes the expiry of fields; returns 1 for each that had one.",
        Hgetex(field_expiry::get_ex) "hgetex" -5 [WRITE FAST] ONE Hash "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] \
             FIELDS numfields field [field ...]"
            "Returns the values of fields and sets or removes their expiry.",
        Hsetex(field_expiry::set_ex) "hsetex" -6 [WRITE DENYOOM FAST] ONE Hash "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL] \
             FIELDS numfields field value [field value ...]"
            "Sets fields and their expiry; returns 1, or 0 if the condition is not met.",
        Hgetdel(field_expiry::get_del) "hgetdel" -5 [WRITE FAST] ONE Hash "8.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(M*log(N)) for M given fields and a hash of N"
            "key FIELDS numfields field [field ...]"
            "Returns the values of fields and deletes them.",
    ] $($rest)* } };
}

macro_rules! hash_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The value of a field, or nil.
            Hash HGet { field: &'a [u8] },
            /// The values of fields, nil for absent ones.
            Hash HMGet { fields: Strings<'a> },
            /// All fields and values as a map, or a list of the names or the values.
            Hash HGetAll { part: HashPart },
            /// 1 if the field exists, else 0.
            Hash HExists { field: &'a [u8] },
            /// The length of the value of a field, 0 without the field.
            Hash HStrlen { field: &'a [u8] },
            /// For each field: the time until or at which it expires, -1 without an expiry, -2 without the field.
            Hash HTtl { form: TtlForm, fields: Strings<'a> },
        ]
        [$($writes)*
            /// Number of new fields; `pairs` alternates fields and values.
            0x20 "HSET" Hash HSet { pairs: Strings<'a> },
            /// `OK`; otherwise as `HSet`.
            0x21 "HMSET" Hash HMSet { pairs: Strings<'a> },
            /// 1, or 0 if the field exists.
            0x22 "HSETNX" Hash HSetNx { field: &'a [u8], value: &'a [u8] },
            /// Number of deleted fields.
            0x23 "HDEL" Hash HDel { fields: Strings<'a> },
            /// The new value; an error if the value is no integer, or if the sum overflows.
            0x24 "HINCRBY" Hash HIncrBy { field: &'a [u8], delta: i64 },
            /// The new value; see `IncrByFloat`.
            0x25 "HINCRBYFLOAT" Hash HIncrByFloat { field: &'a [u8], delta: &'a [u8] },
            /// For each field: 1 if the expiry was set, 2 if the field was deleted because the time has passed, 0 if
            /// the condition is not met, -2 without the field.
            0x58 "HPEXPIREAT" Hash HExpire { at_ms: u64, condition: Option<ExpireCondition>, fields: Fields<'a> },
            /// For each field: 1, -1 without an expiry, -2 without the field.
            0x59 "HPERSIST" Hash HPersist { fields: Fields<'a> },
            /// The values of fields, nil for absent ones.
            0x5a "HGETEX" Hash HGetEx { expiry: GetExExpiry, fields: Fields<'a> },
            /// 1, or 0 if the condition is not met.
            0x5b "HSETEX" Hash HSetEx { condition: FieldCondition, expiry: SetExpiry, pairs: FieldPairs<'a> },
            /// The values of fields, which are deleted, nil for absent ones.
            0x5c "HGETDEL" Hash HGetDel { fields: Fields<'a> },
        ]
        $($rest)*
    } };
}

pub(super) fn set(call: Call<'_>) -> Parsed<'_> {
    let pairs = call.args.skip(2).into();
    match call.args.len().is_multiple_of(2) {
        true => call.one(Action::HSet { pairs }),
        false => Err(wrong_arity(call.name)),
    }
}

pub(super) fn set_many(call: Call<'_>) -> Parsed<'_> {
    let pairs = call.args.skip(2).into();
    match call.args.len().is_multiple_of(2) {
        true => call.one(Action::HMSet { pairs }),
        false => Err(wrong_arity(call.name)),
    }
}

pub(super) fn set_nx(call: Call<'_>) -> Parsed<'_> {
    let (field, value) = (call.args.at(2), call.args.at(3));
    call.one(Action::HSetNx { field, value })
}

pub(super) fn get(call: Call<'_>) -> Parsed<'_> {
    let field = call.args.at(2);
    call.one(Action::HGet { field })
}

pub(super) fn get_many(call: Call<'_>) -> Parsed<'_> {
    let fields = call.args.skip(2).into();
    call.one(Action::HMGet { fields })
}

pub(super) fn get_all(call: Call<'_>) -> Parsed<'_> {
    let part = HashPart::FieldsAndValues;
    call.one(Action::HGetAll { part })
}

pub(super) fn keys(call: Call<'_>) -> Parsed<'_> {
    let part = HashPart::Fields;
    call.one(Action::HGetAll { part })
}

pub(super) fn values(call: Call<'_>) -> Parsed<'_> {
    let part = HashPart::Values;
    call.one(Action::HGetAll { part })
}

pub(super) fn len(call: Call<'_>) -> Parsed<'_> {
    collection::count(call, ValueType::Hash)
}

pub(super) fn exists(call: Call<'_>) -> Parsed<'_> {
    let field = call.args.at(2);
    call.one(Action::HExists { field })
}

pub(super) fn strlen(call: Call<'_>) -> Parsed<'_> {
    let field = call.args.at(2);
    call.one(Action::HStrlen { field })
}

pub(super) fn del(call: Call<'_>) -> Parsed<'_> {
    let fields = call.args.skip(2).into();
    call.one(Action::HDel { fields })
}

pub(super) fn incr_by(call: Call<'_>) -> Parsed<'_> {
    let (field, delta) = (call.args.at(2), integer(call.args.at(3))?);
    call.one(Action::HIncrBy { field, delta })
}

pub(super) fn incr_by_float(call: Call<'_>) -> Parsed<'_> {
    let (field, delta) = (call.args.at(2), call.args.at(3));
    match super::float::parse(delta).ok_or(NOT_A_FLOAT)?.is_finite() {
        true => call.one(Action::HIncrByFloat { field, delta }),
        false => Err(NOT_FINITE),
    }
}

pub(super) fn random(call: Call<'_>) -> Parsed<'_> {
    collection::random(call, ValueType::Hash, Some("WITHVALUES"))
}

pub(super) fn scan(call: Call<'_>) -> Parsed<'_> {
    collection::scan(call, ValueType::Hash)
}
