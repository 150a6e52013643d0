//! The commands on count-min sketches. The log has their arguments, and the result of a merge.

use super::{Merge, ModuleCall, ModuleType, PROBABILISTIC_FORMAT};
use crate::command::data::{ArgumentError, Call, Command, Many, Parsed, WithoutKey};
use crate::command::op::Action;
use crate::command::parse::wrong_arity;
use crate::wire::number::parse_i64;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 4,
    name: "CMSk-TYPE",
    module: super::PROBABILISTIC_MODULE,
    prefix: "cms.",
    category: "@cms",
    operations: &[
        "CMS.INITBYDIM",
        "CMS.INITBYPROB",
        "CMS.INCRBY",
        "CMS.MERGE",
        "CMS.QUERY",
        "CMS.INFO",
    ],
    events: &[],
    describe: ModuleCall::as_command,
    format: PROBABILISTIC_FORMAT,
};

/// The code of `CMS.INITBYDIM`.
pub const INITBYDIM: u8 = 0;
/// The code of `CMS.INITBYPROB`.
pub const INITBYPROB: u8 = 1;
/// The code of `CMS.INCRBY`.
pub const INCRBY: u8 = 2;
/// The code of `CMS.MERGE`.
pub const MERGE: u8 = 3;
/// The code of `CMS.QUERY`.
pub const QUERY: u8 = 4;
/// The code of `CMS.INFO`.
pub const INFO: u8 = 5;

/// The error of a command on a missing key.
pub const NO_KEY: &str = "CMS: key does not exist";

macro_rules! cms {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        CmsIncrby(super::modules::cms::increment) "cms.incrby" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(depth) for each item"
            "key item increment [item increment ...]"
            "Adds to the counts of items, and returns their estimates.",
        CmsInfo(super::modules::cms::read) "cms.info" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the width, the depth and the total count.",
        CmsInitbydim(super::modules::cms::write) "cms.initbydim" 4 [WRITE DENYOOM FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the number of counters"
            "key width depth"
            "Creates a count-min sketch with these dimensions.",
        CmsInitbyprob(super::modules::cms::write) "cms.initbyprob" 4 [WRITE DENYOOM FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the number of counters"
            "key error probability"
            "Creates a count-min sketch for an error bound.",
        CmsMerge(super::modules::cms::merge) "cms.merge" -4 [WRITE DENYOOM] COUNTED_AFTER_ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE, RO ACCESS] []} "O(N) where N is the number of counters in all sources"
            "destination numkeys key [key ...] [WEIGHTS weight ...]"
            "Replaces the counts of a sketch by the weighted sum of sketches.",
        CmsQuery(super::modules::cms::read) "cms.query" -3 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(depth) for each item"
            "key item [item ...]"
            "Returns the estimated counts of items.",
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

pub(in crate::command) fn increment(request: Call<'_>) -> Parsed<'_> {
    match request.args.len() % 2 {
        0 => write(request),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(in crate::command) fn merge(request: Call<'_>) -> Parsed<'_> {
    let invalid = |text| Err(ArgumentError::new(text).or_without_key(WithoutKey::Error(NO_KEY)));
    let count = match parse_i64(request.args.at(2)) {
        None => return invalid("CMS: invalid numkeys"),
        Some(..=0) => return invalid("CMS: Number of keys must be positive"),
        Some(count) => count as usize,
    };
    let rest = request.args.skip(3);
    match rest
        .iter()
        .position(|it| it.eq_ignore_ascii_case(b"weights"))
    {
        None if count != rest.len() => invalid("CMS: wrong number of keys"),
        Some(at) if at != count || rest.len() != 2 * at + 1 => {
            invalid("CMS: wrong number of keys/weights")
        }
        _ => Ok(Command::Many(Many::ModuleMerge(Box::new(Merge::new(
            &TYPE,
            MERGE,
            request.args,
            count,
        ))))),
    }
}
