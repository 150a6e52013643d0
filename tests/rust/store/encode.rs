//! Changes as bytes for the log and as text: each one is decoded as it was encoded, other bytes are rejected, and the
//! bytes of `tests/golden/operations.txt` never change.

use marline_base::config::KEY_BYTES_MAX;
use marline_protocol::command::binary::{Coded, Malformed};
use marline_protocol::command::data::{Command, Time};
use marline_protocol::command::encode::describe;
use marline_protocol::command::encode::{Change, Transaction, decode, encode};
use marline_protocol::command::op::{
    Action, BitFieldOp, BitFieldVerb, Encoding, Event, ExpireCondition, GetExExpiry, Op, Overflow,
    Set, SetAnswer, SetCondition, SetExpiry,
};
use marline_protocol::command::operands::Side;
use marline_protocol::command::operands::{AddOptions, FieldCondition, ScoreBound, ScoredMembers};
use marline_protocol::command::operands::{PopCount, Random};
use marline_protocol::command::session::{Replies, RequestId};
use marline_protocol::command::stream_id::{ClaimIdle, IdmpDuration, IdmpMaxSize, Limit};
use marline_protocol::command::stream_id::{
    Count, DeliveredAt, EntriesAdded, EntriesRead, Force, JustId, LastId, MaxDeletedId, MkStream,
    NewId, NoAck, NoMkStream, Now, OptionalId, RetryCount, StreamId, Trim,
};
use marline_protocol::command::stream_options::{CountedIds, References, Release, StreamOptions};
use marline_protocol::command::strings::{FieldPairs, Fields, Strings};
use marline_protocol::command::{parse, table};
use marline_protocol::wire::quote;
use marline_protocol::wire::request::{Args, OwnedArgs};

use crate::settings::seed;

const AT_MS: u64 = 1_700_000_000_000;
const CONDITIONS: [Option<ExpireCondition>; 7] = [
    None,
    Some(ExpireCondition::Absent),
    Some(ExpireCondition::Present),
    Some(ExpireCondition::Later),
    Some(ExpireCondition::Earlier),
    Some(ExpireCondition::PresentAndLater),
    Some(ExpireCondition::PresentAndEarlier),
];
const OVERFLOWS: [Overflow; 3] = [Overflow::Wrap, Overflow::Saturate, Overflow::Fail];
const OFFSETS: [u64; 4] = [0, 127, 128, 4_294_967_295];

fn sets<'a>(value: &'a [u8], all: &mut Vec<Action<'a>>) {
    for expiry in [SetExpiry::Clear, SetExpiry::Keep, SetExpiry::At(AT_MS)] {
        for condition in [
            None,
            Some(SetCondition::Absent),
            Some(SetCondition::Present),
        ] {
            for answer in [
                SetAnswer::Ok,
                SetAnswer::Integer,
                SetAnswer::OldValue,
                SetAnswer::Silent,
            ] {
                all.push(Action::Set(Set {
                    value,
                    expiry,
                    condition,
                    answer,
                }));
            }
        }
    }
}

fn puts<'a>(value: &'a [u8], all: &mut Vec<Action<'a>>) {
    for event in Event::ALL {
        all.push(Action::Remove { event });
        for encoding in [Encoding::Plain, Encoding::Text, Encoding::Raw] {
            for expire_at_ms in [None, Some(0), Some(AT_MS)] {
                all.push(Action::Put {
                    value,
                    expire_at_ms,
                    encoding,
                    event,
                });
            }
        }
    }
}

fn field_ops() -> Vec<BitFieldOp> {
    let mut ops = Vec::new();
    let mut random = fastrand::Rng::with_seed(1);
    for (signed, bits) in [(false, 1), (false, 63), (true, 1), (true, 64), (true, 7)] {
        let mut verbs = vec![BitFieldVerb::Get];
        for overflow in OVERFLOWS {
            let (value, delta) = (random.i64(..), random.i64(..));
            verbs.push(BitFieldVerb::Set { value, overflow });
            verbs.push(BitFieldVerb::IncrBy { delta, overflow });
        }
        ops.extend(verbs.into_iter().map(|verb| BitFieldOp {
            bits,
            signed,
            offset: OFFSETS[random.usize(..OFFSETS.len())],
            verb,
        }));
    }
    ops
}

fn strings(words: &[&[u8]]) -> Strings<'static> {
    let mut args = OwnedArgs::default();
    words.iter().for_each(|word| args.push(word));
    // Freed at the end of the test.
    Box::leak(Box::new(args)).args().into()
}

/// The operations on collections.
fn of_collections<'a>(value: &'a [u8], all: &mut Vec<Action<'a>>) {
    let (one, pair) = (strings(&[value]), strings(&[b"f", value]));
    let (field, member, element, random) = (value, value, value, Random(7));
    all.extend([
        Action::HSet { pairs: pair },
        Action::HMSet { pairs: pair },
        Action::HSetNx { field, value },
        Action::HDel { fields: one },
        Action::HIncrBy { field, delta: -5 },
        Action::HIncrByFloat {
            field,
            delta: b"1.5",
        },
        Action::SAdd { members: one },
        Action::SRem { members: one },
        Action::LSet { index: -1, element },
        Action::LRem { count: 2, element },
        Action::LTrim { start: 1, stop: -1 },
        Action::ZRem { members: one },
        Action::ZRemRangeByRank { start: 0, stop: -2 },
        Action::ZRemRangeByLex {
            min: b"-",
            max: b"(b",
        },
    ]);
    for elements in [one, pair] {
        all.push(Action::LPush { elements });
        all.push(Action::RPush { elements });
        all.push(Action::LPushX { elements });
        all.push(Action::RPushX { elements });
    }
    for side in [Side::Before, Side::After] {
        all.push(Action::LInsert {
            side,
            pivot: b"p",
            element,
        });
    }
    for count in [PopCount(None), PopCount(Some(0)), PopCount(Some(300))] {
        all.push(Action::SPop { count, random });
        all.push(Action::LPop { count });
        all.push(Action::RPop { count });
        all.push(Action::ZPopMin { count });
        all.push(Action::ZPopMax { count });
    }
    for is_excluded in [false, true] {
        let bound = |score| ScoreBound { score, is_excluded };
        let (min, max) = (bound(f64::NEG_INFINITY), bound(1.5));
        all.push(Action::ZRemRangeByScore { min, max });
    }
    for options in [
        AddOptions::default(),
        AddOptions::PRESENT,
        AddOptions::INCREMENT,
    ] {
        let members = ScoredMembers::Pairs(strings(&[b"1.5", member]));
        all.push(Action::ZAdd { options, members });
    }
}

/// The operations on the expiry of hash fields.
fn of_field_expiry<'a>(value: &'a [u8], all: &mut Vec<Action<'a>>) {
    let (one, pair) = (strings(&[value]), strings(&[b"f", value]));
    let (fields, pairs) = (Fields(one), FieldPairs(pair));
    for condition in [None, Some(ExpireCondition::Later)] {
        all.push(Action::HExpire {
            at_ms: AT_MS,
            condition,
            fields,
        });
    }
    all.push(Action::HPersist { fields });
    all.push(Action::HGetDel { fields });
    for expiry in [
        GetExExpiry::Keep,
        GetExExpiry::Clear,
        GetExExpiry::At(AT_MS),
    ] {
        all.push(Action::HGetEx { expiry, fields });
    }
    for (condition, expiry) in [
        (FieldCondition::Any, SetExpiry::Clear),
        (FieldCondition::NoneExists, SetExpiry::Keep),
        (FieldCondition::AllExist, SetExpiry::At(AT_MS)),
    ] {
        all.push(Action::HSetEx {
            condition,
            expiry,
            pairs,
        });
    }
}

/// The operations on streams.
fn of_streams<'a>(value: &'a [u8], all: &mut Vec<Action<'a>>) {
    let (group, consumer, now) = (value, &b"c"[..], Now(0));
    let id = StreamId { ms: 5, number: 300 };
    let trims = [
        Trim::None,
        Trim::MaxLen {
            len: 1000,
            is_approximate: true,
        },
        Trim::MinId {
            id,
            is_approximate: false,
        },
    ];
    for trim in trims {
        for new in [NewId::Next, NewId::NextOf(7), NewId::Given(id)] {
            all.push(Action::XAdd {
                only_present: NoMkStream(trim == Trim::None),
                trim,
                id: new,
                fields: strings(&[b"f", value]),
                now,
            });
        }
    }
    all.push(Action::XTrim { trim: trims[1] });
    all.push(Action::XDel { ids: vec![id, id] });
    all.push(Action::XAck {
        group,
        ids: vec![id],
    });
    all.push(Action::XGroupDestroy { group });
    all.push(Action::XGroupDelConsumer { group, consumer });
    all.push(Action::XGroupCreateConsumer {
        group,
        consumer,
        now,
    });
    for (given, number) in [(None, None), (Some(id), Some(9))] {
        all.push(Action::XSetId {
            id,
            added: EntriesAdded(number),
            max_deleted: MaxDeletedId(given),
        });
        all.push(Action::XGroupCreate {
            group,
            id: OptionalId(given),
            create: MkStream(given.is_none()),
            read: EntriesRead(number),
        });
        all.push(Action::XGroupSetId {
            group,
            id: OptionalId(given),
            read: EntriesRead(number),
        });
        all.push(Action::XClaim {
            group,
            consumer,
            min_idle_ms: 60_000,
            ids: vec![id],
            delivered: DeliveredAt(0),
            retries: RetryCount(number),
            force: Force(given.is_some()),
            only_ids: JustId(given.is_none()),
            last: LastId(given),
            now,
        });
        all.push(Action::XAutoClaim {
            group,
            consumer,
            min_idle_ms: 0,
            start: id,
            count: Count(number),
            only_ids: JustId(given.is_some()),
            now,
        });
        all.push(Action::XReadGroup {
            group,
            consumer,
            after: OptionalId(given),
            count: Count(number),
            no_ack: NoAck(given.is_none()),
            now,
        });
    }
}

/// The operations on streams that came with Redis 8.
fn of_later_streams(all: &mut Vec<Action<'_>>) {
    let (group, id, plain) = (
        &b"g"[..],
        StreamId { ms: 5, number: 300 },
        StreamOptions::default(),
    );
    let (ids, now) = (|| CountedIds(vec![id, id]), Now(0));
    let trim = Trim::MaxLen {
        len: 7,
        is_approximate: true,
    };
    for (references, message, mode) in [
        (References::Keep, &b"m"[..], Release::Silent),
        (References::Delete, b"", Release::Fail),
        (References::Acknowledged, b"m", Release::Fatal),
    ] {
        let options = StreamOptions {
            references,
            limit: Limit(Some(9)),
            ..plain
        };
        all.push(Action::XTrim { trim }.revised(options));
        let (only_present, fields) = (NoMkStream(false), strings(&[b"f", b"v"]));
        let add = Action::XAdd {
            only_present,
            trim,
            id: NewId::Next,
            fields,
            now,
        };
        all.push(add.revised(StreamOptions {
            producer: Some((b"p", message)),
            ..options
        }));
        all.push(Action::XDelEx {
            references,
            ids: ids(),
        });
        all.push(Action::XAckDel {
            group,
            references,
            ids: ids(),
        });
        let (retries, force) = (
            RetryCount(message.is_empty().then_some(4)),
            Force(message.is_empty()),
        );
        all.push(Action::XNack {
            group,
            mode,
            ids: ids(),
            retries,
            force,
            now,
        });
    }
    let (consumer, after, count, no_ack) = (&b"c"[..], OptionalId(None), Count(None), NoAck(false));
    let read = Action::XReadGroup {
        group,
        consumer,
        after,
        count,
        no_ack,
        now,
    };
    all.push(read.revised(StreamOptions {
        claim: ClaimIdle(Some(60)),
        ..plain
    }));
    all.push(
        Action::XGroupCreateConsumer {
            group,
            consumer,
            now,
        }
        .revised(plain),
    );
    all.push(Action::XCfgSet {
        duration: IdmpDuration(Some(60)),
        messages: IdmpMaxSize(None),
    });
    all.push(Action::XCfgSet {
        duration: IdmpDuration(None),
        messages: IdmpMaxSize(Some(5)),
    });
    all.push(Action::XIdmpRecord {
        producer: b"p",
        message: b"m",
        id,
    });
}

/// Every writing operation with every option; all values are `value`.
fn actions(value: &[u8]) -> Vec<Action<'_>> {
    let mut all = vec![Action::GetDel, Action::Del, Action::Persist];
    of_collections(value, &mut all);
    of_field_expiry(value, &mut all);
    of_streams(value, &mut all);
    of_later_streams(&mut all);
    sets(value, &mut all);
    puts(value, &mut all);
    for expiry in [
        GetExExpiry::Keep,
        GetExExpiry::Clear,
        GetExExpiry::At(AT_MS),
    ] {
        all.push(Action::GetEx { expiry });
    }
    for elements in [strings(&[]), strings(&[b"e", value])] {
        all.push(Action::PfAdd { elements });
    }
    all.push(Action::Append { value });
    all.push(Action::IncrByFloat { delta: b"-1.5e10" });
    for offset in OFFSETS {
        all.push(Action::SetRange { offset, value });
        for bit in [false, true] {
            all.push(Action::SetBit { offset, bit });
        }
    }
    for delta in [0, 1, -1, i64::MAX, i64::MIN] {
        all.push(Action::IncrBy { delta });
    }
    for ops in [vec![], field_ops()] {
        all.push(Action::BitField { ops });
    }
    all.extend(
        field_ops()
            .into_iter()
            .map(|op| Action::BitField { ops: vec![op] }),
    );
    for at_ms in [AT_MS as i64, -1, i64::MIN, i64::MAX] {
        for condition in CONDITIONS {
            all.push(Action::Expire { at_ms, condition });
        }
    }
    all.push(Action::Cas {
        expected: value,
        new: b"new",
    });
    all
}

fn encoded(change: &Change<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(change, &mut bytes);
    bytes
}

#[test]
fn changes_are_decoded_as_encoded_and_truncated_ones_are_rejected() {
    let long = vec![b'x'; 300];
    let longest = vec![b'k'; KEY_BYTES_MAX];
    for (key, value) in [
        (&b"k"[..], &b"v"[..]),
        (b"", b""),
        (b"\r\n\0\xFF", &long),
        (&longest, b"v"),
    ] {
        let dbs = [0, 15].into_iter().cycle();
        let ops = actions(value)
            .into_iter()
            .zip(dbs)
            .map(|(action, db)| Change::One(Op { db, key, action }));
        let others = [
            Change::Flush,
            Change::FlushDatabase(0),
            Change::SwapDatabases(15, 0),
            Change::Reply(7, value),
            Change::Replies(Replies {
                first: RequestId {
                    session: 7,
                    number: 300,
                    owner: 9,
                },
                count: 3,
                texts: b"\x02:1\x03+OK",
            }),
            Change::Finished(7, b"\x01\x02\x01\x01"),
            Change::Transaction(Transaction {
                id: 7,
                is_resp3: true,
                count: 300,
            }),
        ];
        for change in ops.chain(others) {
            let mut bytes = encoded(&change);
            let len = bytes.len();
            let cuts = if len < 1000 { 0..len } else { len - 20..len };
            for cut in cuts {
                assert_eq!(
                    decode(&bytes[..cut]),
                    Err(Malformed::Truncated),
                    "{change:?}"
                );
            }
            bytes.extend_from_slice(b"what follows");
            assert_eq!(decode(&bytes), Ok((change, len)));
        }
    }
}

#[test]
fn random_bytes_are_rejected_or_decode_to_a_change_with_these_bytes() {
    let mut random = fastrand::Rng::with_seed(seed());
    let samples: Vec<Vec<u8>> = actions(b"value")
        .into_iter()
        .map(|action| {
            encoded(&Change::One(Op {
                db: 0,
                key: b"key",
                action,
            }))
        })
        .collect();
    let mut decoded = 0;
    for round in 0..200_000 {
        let mut bytes: Vec<u8> = match round % 2 {
            0 => (0..random.usize(..40)).map(|_| random.u8(..)).collect(),
            _ => samples[random.usize(..samples.len())].clone(),
        };
        if round % 2 == 0 && !bytes.is_empty() {
            bytes[0] = random.u8(..0x55);
        }
        for _ in 0..random.usize(..3).min(bytes.len()) {
            let at = random.usize(..bytes.len());
            bytes[at] = random.u8(..);
        }
        if let Ok((change, used)) = decode(&bytes) {
            assert_eq!(encoded(&change), bytes[..used], "one encoding for each");
            describe(&change);
            decoded += 1;
        }
    }
    assert!(decoded > 10_000, "{decoded} were decoded");
}

#[test]
fn errors_name_the_malformed_field() {
    let error = |bytes: &[u8]| decode(bytes).expect_err("malformed").to_string();
    assert_eq!(error(b""), "the bytes end within a field");
    assert_eq!(error(b"\x00"), "unknown tag 0x00");
    assert_eq!(error(b"\x7f\x01k"), "unknown tag 0x7f");
    assert_eq!(
        error(b"\x0f\x01k\x7f"),
        "unknown code 0x7f as an event",
        "remove"
    );
    assert_eq!(
        error(b"\x01\x01k\x0c\x01v"),
        "unknown code 0x03 as the condition of SET"
    );
    assert_eq!(
        error(b"\x0a\x81\x80\x04"),
        "a key of 65537 bytes; 65536 are allowed"
    );
    assert_eq!(
        error(b"\x09\x01k\xff\xff\xff\xff\x0f"),
        "the bytes end within a field",
        "a count of operations that are not there"
    );
    assert_eq!(
        error(b"\x03\x01k\x02\xff\xff\xff\xff\xff\xff\xff\xff"),
        "an expiry without a time"
    );
    assert_eq!(
        error(b"\x09\x01k\x01\x00\x40\x00"),
        "a bit field of 64 bits"
    );
    assert_eq!(error(b"\x09\x01k\x01\x10\x00\x00"), "a bit field of 0 bits");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The changes in the golden file: bytes and text.
fn golden() -> Vec<(Vec<u8>, &'static str)> {
    let lines = include_str!("../../golden/operations.txt").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let (digits, text) = line.split_once("  ").expect("bytes, two blanks, text");
            let digits = digits.replace(' ', "");
            let bytes = (0..digits.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal"));
            (bytes.collect(), text)
        })
        .collect()
}

#[test]
fn golden_changes_are_decoded_and_encoded_byte_for_byte() {
    for (bytes, text) in golden() {
        let (change, used) = decode(&bytes).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert_eq!((describe(&change).as_str(), used), (text, bytes.len()));
        assert_eq!(hex(&encoded(&change)), hex(&bytes), "{text}");
    }
}

#[test]
fn the_golden_file_has_every_operation() {
    let golden = golden();
    for action in actions(b"v") {
        let change = Change::One(Op {
            db: 0,
            key: b"k",
            action,
        });
        let (bytes, text) = (encoded(&change), describe(&change));
        assert!(
            golden.iter().any(|(known, _)| *known == bytes),
            "add to tests/golden/operations.txt:\n{}  {text}",
            hex(&bytes)
        );
    }
}

#[test]
fn codes_do_not_change() {
    let events = Event::ALL.map(Coded::code);
    assert_eq!(events, std::array::from_fn(|place| place as u8));
    let conditions = CONDITIONS.map(|condition| condition.map_or(0, Coded::code));
    assert_eq!(conditions, [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(OVERFLOWS.map(Coded::code), [0, 1, 2]);
    let encodings = Encoding::ALL.map(Coded::code);
    assert_eq!(
        encodings,
        [
            0, 1, 2, 8, 10, 16, 17, 18, 24, 26, 32, 33, 34, 35, 42, 48, 49, 50
        ]
    );
    let answers = [
        SetAnswer::Ok,
        SetAnswer::Integer,
        SetAnswer::OldValue,
        SetAnswer::Silent,
    ];
    assert_eq!(answers.map(Coded::code), [0, 1, 2, 3]);
    let conditions = [SetCondition::Absent, SetCondition::Present];
    assert_eq!(conditions.map(Coded::code), [1, 2]);
}

/// Parses a line as if a client had typed it.
fn typed(line: &str, check: impl FnOnce(Action<'_>)) {
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    quote::split_line(line.as_bytes(), &mut text, &mut ranges).expect("balanced");
    let args = Args::new(&text, &ranges);
    let mut spec = table::find(args.at(0)).expect("a command");
    if spec.is_container() {
        spec = table::find_sub(spec, args.at(1)).expect("a subcommand");
    }
    assert!(spec.takes(args.len()), "{line}");
    match parse::data(spec, args, Time::default(), 0) {
        Some(Ok(Command::One(op))) => check(op.action),
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn the_text_of_a_change_parses_to_the_same_change() {
    let special = b"two words \"\r\n\0\xFF-\xC3\xBC";
    for value in [&b"v"[..], b"-x", special, b""] {
        for action in actions(value) {
            let key = special;
            let change = Change::One(Op {
                db: 0,
                key,
                action: action.clone(),
            });
            let want = match action {
                Action::Remove { .. } => Action::Del,
                Action::Put { expire_at_ms, .. } => Action::Set(Set {
                    value,
                    expiry: expire_at_ms.map_or(SetExpiry::Clear, SetExpiry::At),
                    condition: None,
                    answer: SetAnswer::Ok,
                }),
                Action::Set(set) if matches!(set.answer, SetAnswer::Integer) => {
                    let is_setnx = set.expiry == SetExpiry::Clear
                        && set.condition == Some(SetCondition::Absent);
                    let answer = if is_setnx { set.answer } else { SetAnswer::Ok };
                    Action::Set(Set { answer, ..set })
                }
                Action::Set(set) if set.answer == SetAnswer::Silent => Action::Set(Set {
                    answer: SetAnswer::Ok,
                    ..set
                }),
                Action::SPop { count, .. } => Action::SPop {
                    count,
                    random: Random(0),
                },
                other => other,
            };
            let line = describe(&change);
            assert!(!line.contains(['\r', '\n']));
            // The parser rejects a time of 0, which the log may hold. XREADGROUP is an operation on each of its
            // streams.
            if !line.ends_with("PXAT 0") && !line.starts_with("XREADGROUP") {
                // The parser revises the operations whose effects were corrected.
                let revised = want.clone().revised(StreamOptions::default());
                typed(&line, |action| {
                    assert!(action == want || action == revised, "{line}: {action:?}");
                });
            }
        }
    }
    assert_eq!(describe(&Change::Flush), "FLUSHALL");
}

#[test]
#[should_panic(expected = "changes nothing")]
fn encoding_a_read_panics() {
    encoded(&Change::One(Op {
        db: 0,
        key: b"k",
        action: Action::Get,
    }));
}
