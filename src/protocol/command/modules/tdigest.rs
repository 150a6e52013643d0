//! The commands on t-digests. The log has their arguments, and the result of a merge.

use super::{Merge, ModuleCall, ModuleType, PROBABILISTIC_FORMAT};
use crate::command::data::{ArgumentError, Call, Command, Many, Parsed};
use crate::command::op::Action;
use crate::command::parse::wrong_arity;
use crate::wire::number::parse_i64;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 6,
    name: "TDIS-TYPE",
    module: super::PROBABILISTIC_MODULE,
    prefix: "tdigest.",
    category: "@tdigest",
    operations: &[
        "TDIGEST.CREATE",
        "TDIGEST.RESET",
        "TDIGEST.ADD",
        "TDIGEST.MERGE",
        "TDIGEST.MIN",
        "TDIGEST.MAX",
        "TDIGEST.INFO",
        "TDIGEST.QUANTILE",
        "TDIGEST.CDF",
        "TDIGEST.RANK",
        "TDIGEST.REVRANK",
        "TDIGEST.BYRANK",
        "TDIGEST.BYREVRANK",
        "TDIGEST.TRIMMED_MEAN",
    ],
    events: &[],
    describe: ModuleCall::as_command,
    format: PROBABILISTIC_FORMAT,
};

/// The code of `TDIGEST.CREATE`.
pub const CREATE: u8 = 0;
/// The code of `TDIGEST.RESET`.
pub const RESET: u8 = 1;
/// The code of `TDIGEST.ADD`.
pub const ADD: u8 = 2;
/// The code of `TDIGEST.MERGE`.
pub const MERGE: u8 = 3;
/// The code of `TDIGEST.MIN`.
pub const MIN: u8 = 4;
/// The code of `TDIGEST.MAX`.
pub const MAX: u8 = 5;
/// The code of `TDIGEST.INFO`.
pub const INFO: u8 = 6;
/// The code of `TDIGEST.QUANTILE`.
pub const QUANTILE: u8 = 7;
/// The code of `TDIGEST.CDF`.
pub const CDF: u8 = 8;
/// The code of `TDIGEST.RANK`.
pub const RANK: u8 = 9;
/// The code of `TDIGEST.REVRANK`.
pub const REVRANK: u8 = 10;
/// The code of `TDIGEST.BYRANK`.
pub const BYRANK: u8 = 11;
/// The code of `TDIGEST.BYREVRANK`.
pub const BYREVRANK: u8 = 12;
/// The code of `TDIGEST.TRIMMED_MEAN`.
pub const TRIMMED_MEAN: u8 = 13;

macro_rules! tdigest {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        TdigestAdd(super::modules::tdigest::write) "tdigest.add" -3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(log(C)) amortized for each value, where C is the compression"
            "key value [value ...]"
            "Adds observations.",
        TdigestByrank(super::modules::tdigest::read) "tdigest.byrank" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key rank [rank ...]"
            "Estimates the values with these ranks; 0 is the smallest.",
        TdigestByrevrank(super::modules::tdigest::read) "tdigest.byrevrank" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key rank [rank ...]"
            "Estimates the values with these ranks; 0 is the largest.",
        TdigestCdf(super::modules::tdigest::read) "tdigest.cdf" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key value [value ...]"
            "Estimates the fractions of the observations that are below these values.",
        TdigestCreate(super::modules::tdigest::create) "tdigest.create" -2 [WRITE DENYOOM FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(1)"
            "key [COMPRESSION compression]"
            "Creates a t-digest, which estimates quantiles.",
        TdigestInfo(super::modules::tdigest::read) "tdigest.info" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the compression, the number of observations, and sizes.",
        TdigestMax(super::modules::tdigest::read) "tdigest.max" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the largest observation.",
        TdigestMerge(super::modules::tdigest::merge) "tdigest.merge" -4 [WRITE DENYOOM] COUNTED_AFTER_ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE, RO ACCESS] []} "O(C*log(C)) for each source, where C is the compression"
            "destination numkeys key [key ...] [COMPRESSION compression] [OVERRIDE]"
            "Adds the observations of t-digests to another one.",
        TdigestMin(super::modules::tdigest::read) "tdigest.min" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the smallest observation.",
        TdigestQuantile(super::modules::tdigest::read) "tdigest.quantile" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key quantile [quantile ...]"
            "Estimates the values below which these fractions of the observations are.",
        TdigestRank(super::modules::tdigest::read) "tdigest.rank" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key value [value ...]"
            "Estimates how many observations are below these values.",
        TdigestReset(super::modules::tdigest::write) "tdigest.reset" 2 [WRITE DENYOOM FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(1)"
            "key"
            "Removes all observations.",
        TdigestRevrank(super::modules::tdigest::read) "tdigest.revrank" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key value [value ...]"
            "Estimates how many observations are above these values.",
        TdigestTrimmedMean(super::modules::tdigest::read) "tdigest.trimmed_mean" 4 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(C*log(C)) where C is the compression"
            "key low high"
            "Estimates the mean of the observations between two quantiles.",
    ] $($rest)* } };
}

pub(in crate::command) fn read(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call_named(request.name, request.args.skip(2));
    request.one(Action::ModuleRead { call })
}

pub(in crate::command) fn write(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call_named(request.name, request.args.skip(2));
    request.one(Action::ModuleWrite { call })
}

pub(in crate::command) fn create(request: Call<'_>) -> Parsed<'_> {
    match request.args.len() {
        2 | 4 => write(request),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(in crate::command) fn merge(request: Call<'_>) -> Parsed<'_> {
    match parse_i64(request.args.at(2)) {
        None => Err(ArgumentError::new("ERR T-Digest: error parsing numkeys")),
        Some(..=0) => Err(ArgumentError::new(
            "ERR T-Digest: numkeys needs to be a positive integer",
        )),
        Some(count) if count as usize > request.args.len() - 3 => Err(wrong_arity(request.name)),
        Some(count) => Ok(Command::Many(Many::ModuleMerge(Box::new(Merge::new(
            &TYPE,
            MERGE,
            request.args,
            count as usize,
        ))))),
    }
}
