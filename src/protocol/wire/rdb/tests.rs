//! Tests with handwritten dumps.

use crc::{CRC_64_REDIS, Crc};

use super::value::Stream;
use super::write::{PayloadError, payload, read_payload};
use super::*;
use crate::wire::request::OwnedArgs;

const SUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);
/// `aaaaaaaaaa`, compressed: one literal byte, and a match of nine bytes.
const TEN_AS: &[u8] = b"\xc3\x05\x0a\x00a\xe0\x00\x00";

/// A dump of version 10 with this body.
fn dump(body: &[u8]) -> Vec<u8> {
    let mut bytes = [b"REDIS0010", body, b"\xff"].concat();
    bytes.extend(SUM.checksum(&bytes).to_le_bytes());
    bytes
}

fn read(bytes: &[u8]) -> Result<Vec<Event>, RdbError> {
    events(Rdb::new(bytes)?)
}

fn events(mut rdb: Rdb<impl Read>) -> Result<Vec<Event>, RdbError> {
    let mut events = Vec::new();
    while let Some(event) = rdb.next_event()? {
        events.push(event);
    }
    assert_eq!(rdb.next_event(), Ok(None), "the end is final");
    Ok(events)
}

fn string(db: u64, name: &[u8], expires_ms: Option<i64>, value: &[u8]) -> Event {
    Event::Key(Key {
        db,
        name: name.to_vec(),
        expires_ms,
        value: Value::String(value.to_vec()),
    })
}

fn value(body: &[u8]) -> Result<Vec<u8>, RdbError> {
    let dump = dump(&[b"\x00\x01k", body].concat());
    match read(&dump)?.as_slice() {
        [
            Event::Key(Key {
                value: Value::String(value),
                ..
            }),
        ] => Ok(value.clone()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn strings_are_read_in_every_encoding() {
    for (body, expected) in [
        (b"\x00".as_slice(), b"".as_slice()),
        (b"\x05hello", b"hello"),
        (b"\x40\x03abc", b"abc"),
        (b"\x80\x00\x00\x00\x02ab", b"ab"),
        (b"\x81\x00\x00\x00\x00\x00\x00\x00\x01a", b"a"),
        (b"\xc0\x80", b"-128"),
        (b"\xc1\x00\x80", b"-32768"),
        (b"\xc2\xff\xff\xff\x7f", b"2147483647"),
        (TEN_AS, b"aaaaaaaaaa"),
        // Three literal bytes, and a match of four that overlaps with itself.
        (b"\xc3\x06\x07\x02abc\x40\x02", b"abcabca"),
        (b"\xc3\x00\x00", b""),
    ] {
        let read = value(body).map(|value| value.escape_ascii().to_string());
        assert_eq!(read, Ok(expected.escape_ascii().to_string()), "{body:?}");
    }
    let long = vec![b'x'; 700_000];
    let body = [b"\x80\x00\x0a\xae\x60", long.as_slice()].concat();
    assert_eq!(value(&body), Ok(long));
}

#[test]
fn invalid_strings_are_rejected() {
    for body in [
        b"\xc3\x05\x0b\x00a\xe0\x00\x00".as_slice(),
        b"\xc3\x05\x09\x00a\xe0\x00\x00",
        b"\xc3\x04\x0a\x00a\xe0\x00",
        b"\xc3\x05\x0a\x00a\xe0\x00\x01",
        b"\xc3\x02\x0a\x05a",
        b"\xc3\x02\xc0\x01ab",
        b"\xc4",
        b"\xbf",
    ] {
        assert!(value(body).is_err(), "{body:?}");
    }
}

#[test]
fn expiry_applies_only_to_the_next_key() {
    let body = [
        b"\xfa\x09redis-ver\x067.0.15".as_slice(),
        b"\xfa\x0aredis-bits\xc0\x40",
        b"\xf5\x03lib",
        b"\xfe\x00\xfb\x04\x02",
        b"\xfc\xe8\x03\x00\x00\x00\x00\x00\x00\x00\x01a\x011",
        b"\xfd\x02\x00\x00\x00\xf8\x05\x00\x01b\x012",
        b"\xf9\x07\x00\x01c\x013",
        b"\xf4\x01\x02\x03\xfe\x43\x21\x00\x01d\x014",
    ];
    let expected = [
        Event::Library(b"lib".to_vec()),
        string(0, b"a", Some(1000), b"1"),
        string(0, b"b", Some(2000), b"2"),
        string(0, b"c", None, b"3"),
        string(0x321, b"d", None, b"4"),
    ];
    assert_eq!(read(&dump(&body.concat())).unwrap(), expected);
    assert_eq!(read(&dump(b"")).unwrap(), []);
}

const ID: &[u8] = &[7; 16];
const TIME: &[u8] = &[9; 8];

fn words(words: &[&str]) -> OwnedArgs {
    let mut all = OwnedArgs::default();
    words.iter().for_each(|word| all.push(word.as_bytes()));
    all
}

/// A string of up to 63 bytes.
fn short(bytes: &[u8]) -> Vec<u8> {
    [&[bytes.len() as u8], bytes].concat()
}

/// Values of every type except streams: the type, and the bytes.
fn values() -> Vec<(Value, u8, Vec<u8>)> {
    [older_values(), values_of_redis_8()].concat()
}

fn older_values() -> Vec<(Value, u8, Vec<u8>)> {
    let module = module_id(b"AbcdefG-_", 3);
    let parts = b"\x01\x05\x02\x41\x00\x03abcd\x04abcdefgh\x05\x02xy\x00";
    let listpack = short(b"\0\0\0\0\0\0\x81a\x02\x05\x01\xff");
    let ziplist = short(b"\0\0\0\0\0\0\0\0\0\0\0\x01a\x03\xf6\xff");
    let a5 = || words(&["a", "5"]);
    let sorted = || Value::SortedSet(words(&["a"]), vec![5.0]);
    let number = b"\0\0\0\0\0\0\x14\x40";
    vec![
        (Value::List(a5()), 1, b"\x02\x01a\xc0\x05".to_vec()),
        (Value::List(words(&[])), 1, b"\x00".to_vec()),
        (
            Value::Set(words(&["a", "aaaaaaaaaa"])),
            2,
            [b"\x02\x01a", TEN_AS].concat(),
        ),
        (
            Value::SortedSet(
                words(&["a", "c", "d"]),
                vec![3.5, f64::INFINITY, f64::NEG_INFINITY],
            ),
            3,
            b"\x03\x01a\x033.5\x01c\xfe\x01d\xff".to_vec(),
        ),
        (
            Value::Hash(words(&["a", "5"])),
            4,
            b"\x01\x01a\xc1\x05\x00".to_vec(),
        ),
        (sorted(), 5, [b"\x01\x01a", number.as_slice()].concat()),
        (
            Value::Other("module AbcdefG-_".into()),
            7,
            [&module, parts.as_slice()].concat(),
        ),
        (Value::Hash(a5()), 9, short(b"\x01\x01a\x01\x005\xff")),
        (Value::List(a5()), 10, ziplist.clone()),
        (
            Value::Set(words(&["5"])),
            11,
            short(b"\x02\0\0\0\x01\0\0\0\x05\0"),
        ),
        (sorted(), 12, ziplist.clone()),
        (Value::Hash(a5()), 13, ziplist.clone()),
        (
            Value::List(a5()),
            14,
            [b"\x01", ziplist.as_slice()].concat(),
        ),
        (Value::Hash(a5()), 16, listpack.clone()),
        (sorted(), 17, listpack.clone()),
        (
            Value::List(words(&["x", "a", "5"])),
            18,
            [b"\x02\x01\x01x\x02", listpack.as_slice()].concat(),
        ),
        (Value::Set(a5()), 20, listpack.clone()),
    ]
}

/// Hashes in the formats with the expiry of fields, and an array.
fn values_of_redis_8() -> Vec<(Value, u8, Vec<u8>)> {
    let with_expiry = |number| {
        let mut bytes = *b"\0\0\0\0\0\0\x81a\x02\x81b\x02\0\x01\xff";
        bytes[12] = number;
        [TIME, &short(&bytes)].concat()
    };
    let fields = |expiry: &[u8]| [b"\x01", expiry, b"\x01a\x015"].concat();
    let a5 = || words(&["a", "5"]);
    let expiring =
        |field, value, at_ms| Value::ExpiringHash(words(&[field, value]), vec![Some(at_ms)]);
    vec![
        (Value::Hash(a5()), 22, fields(b"\0")),
        (Value::Hash(a5()), 24, [TIME, &fields(b"\0")].concat()),
        (expiring("a", "5", 7), 22, fields(b"\x07")),
        (
            expiring("a", "5", u64::from_le_bytes([9; 8]) + 6),
            24,
            [TIME, &fields(b"\x07")].concat(),
        ),
        (Value::Hash(words(&["a", "b"])), 25, with_expiry(0)),
        (expiring("a", "b", 9), 25, with_expiry(9)),
        (
            Value::Other("array".into()),
            28,
            [
                b"\x03\x01\x09\x00\x03\x01a\x01\x01".as_slice(),
                TIME,
                b"\x02\x02",
                TIME,
            ]
            .concat(),
        ),
    ]
}

/// Streams of each format, with a group, and a pending entry of a consumer; and an empty stream.
fn streams() -> Vec<(u8, Vec<u8>)> {
    // One entry with the field of the node, and a deleted one with its own field.
    let node = short(
        b"\0\0\0\0\0\0\x01\x01\x01\x01\x01\x01\x81f\x02\0\x01\x02\x01\0\x01\0\x01\x81v\x02\x04\x01\
          \x01\x01\0\x01\x01\x01\x01\x01\x81g\x02\x81w\x02\x06\x01\xff",
    );
    let node = [b"\x01\x10", ID, &node].concat();
    let group = b"\x01\x01g\x05\x06".as_slice();
    let pending = [b"\x01", ID, TIME, b"\x03"].concat();
    let consumer = [b"\x01\x01c", TIME].concat();
    let owned = [b"\x01", ID].concat();
    let last = [b"\x01\x81".as_slice(), &ID[..8], b"\x81", &ID[8..]].concat();
    let more = b"\x01\x02\x03\x04\x02".as_slice();
    let producers = b"\x05\x06\x01\x01p\x01\x01i\x07\x08\x01\x02".as_slice();
    vec![
        (
            15,
            [&node, &last, group, &pending, &consumer, &owned].concat(),
        ),
        (
            19,
            [
                &node, &last, more, group, b"\x04", &pending, &consumer, &owned,
            ]
            .concat(),
        ),
        (
            21,
            [
                &node, &last, more, group, b"\x04", &pending, &consumer, TIME, &owned,
            ]
            .concat(),
        ),
        (
            27,
            [
                &node, &last, more, group, b"\x04", &pending, &consumer, TIME, &owned, b"\0",
                producers,
            ]
            .concat(),
        ),
        (19, vec![0; 10]),
    ]
}

/// The type id of a module, as a length of eight bytes.
fn module_id(name: &[u8; 9], version: u64) -> Vec<u8> {
    let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let number = |letter| letters.iter().position(|known| known == letter).unwrap() as u64;
    let id = name.iter().fold(0, |id, letter| id << 6 | number(letter));
    [b"\x81".as_slice(), &(id << 10 | version).to_be_bytes()].concat()
}

fn value_of(kind: u8, bytes: &[u8]) -> Value {
    let body = [&[kind, 1, b'o'], bytes, b"\x00\x01k\x01v"].concat();
    let read = read(&dump(&body)).unwrap_or_else(|error| panic!("type {kind}: {error}"));
    assert_eq!(read[1..], [string(0, b"k", None, b"v")], "type {kind}");
    match &read[0] {
        Event::Key(key) => key.value.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn values_of_all_types_are_read() {
    for (value, kind, bytes) in values() {
        assert_eq!(value_of(kind, &bytes), value, "type {kind}");
    }
    for (kind, bytes) in streams() {
        let Value::Stream(stream) = value_of(kind, &bytes) else {
            panic!("type {kind}");
        };
        let id = (0x0707_0707_0707_0707, 0x0707_0707_0707_0707);
        if bytes.len() > 10 {
            assert_eq!(stream.entries, [(id, words(&["f", "v"]))]);
            let group = &stream.groups[0];
            assert_eq!((group.last, group.read), ((5, 6), (kind > 15).then_some(4)));
            assert_eq!(
                (group.pending[0].id, group.pending[0].consumer),
                (id, Some(0))
            );
            assert_eq!(group.consumers[0].0, b"c");
        } else {
            assert_eq!(*stream, Stream::default());
        }
    }
    let module_data = [
        b"\xf7".as_slice(),
        &module_id(b"AbcdefG-_", 1),
        b"\x02\x01\x05\x01x\x00",
    ];
    let read = read(&dump(&module_data.concat())).unwrap();
    assert_eq!(read, [Event::Module("AbcdefG-_".into())]);
}

#[test]
fn a_serialized_value_is_read_as_it_was_and_damage_is_detected() {
    let streams = streams()
        .into_iter()
        .map(|(kind, bytes)| value_of(kind, &bytes));
    let others = values().into_iter().map(|(value, ..)| value);
    let is_read = |value: &Value| !matches!(value, Value::Other(_));
    for value in streams.chain(others).filter(is_read) {
        let payload = payload(&value);
        assert_eq!(read_payload(&payload), Ok(value));
        for at in 0..payload.len() {
            let mut changed = payload.clone();
            changed[at] ^= 1;
            assert_eq!(read_payload(&changed), Err(PayloadError::Footer));
            assert_eq!(read_payload(&payload[..at]), Err(PayloadError::Footer));
        }
    }
    let not_a_number = Value::SortedSet(words(&["a"]), vec![f64::NAN]);
    let read = read_payload(&payload(&not_a_number));
    assert_eq!(read, Err(PayloadError::Value));
    let ends = [(1, 1), (u64::MAX, 1)].map(|id| (id, words(&["a", "b"])));
    let value = Value::Stream(Box::new(Stream {
        entries: ends.to_vec(),
        last: (u64::MAX, 1),
        added: 2,
        ..Stream::default()
    }));
    assert_eq!(read_payload(&payload(&value)), Ok(value));
    let long: Vec<String> = (0..1000)
        .map(|number| format!("{:01$}", number, number * 40))
        .collect();
    let mut stream = Stream::default();
    for (number, text) in long.iter().enumerate() {
        stream
            .entries
            .push(((number as u64 * 300, 5), words(&["a", text, "-7"])));
    }
    stream
        .entries
        .iter_mut()
        .for_each(|(_, fields)| fields.push(b""));
    (stream.last, stream.added) = ((300_000, 0), 1 << 40);
    let value = Value::Stream(Box::new(stream));
    assert_eq!(read_payload(&payload(&value)), Ok(value));
}

#[test]
fn items_that_cannot_be_skipped_are_reported_with_their_offset() {
    for (body, reason) in [
        (
            b"\x06\x01k\x00".as_slice(),
            "module value in the format before Redis 4.0",
        ),
        (b"\xf6\x01k\x00", "preview version of Redis 7.0"),
        (b"\x08\x01k\x00", "unknown type 8"),
        (b"\x1d\x01k\x00", "unknown type 29"),
        (b"\xf2\x01k\x00", "unknown type 242"),
        (b"\x07\x01k\x00\x06", "unknown type 6"),
        (b"\xfe\xc0\x01", "expected a number"),
    ] {
        let error = read(&dump(&[b"\x00\x01a\x01b", body].concat())).unwrap_err();
        assert!(error.reason.contains(reason), "{error}");
        assert!(
            (14..=14 + body.len() as u64).contains(&error.offset),
            "{error}"
        );
    }
}

#[test]
fn the_types_of_redis_8_8_are_read_or_skipped() {
    let bytes = include_bytes!("../../../../tests/golden/redis-8.8.rdb");
    let events = read(bytes).unwrap();
    let values = events.iter().map(|event| match event {
        Event::Key(key) => (str::from_utf8(&key.name).unwrap(), &key.value),
        other => panic!("{other:?}"),
    });
    let values: std::collections::BTreeMap<_, _> = values.collect();
    assert_eq!(*values["h"], Value::Hash(words(&["a", "b"])));
    assert_eq!(*values["arr"], Value::Other("array".into()));
    let Value::Stream(stream) = values["s"] else {
        panic!("a stream");
    };
    // XNACK has released the first entry.
    let group = &stream.groups[0];
    let consumers: Vec<_> = group
        .consumers
        .iter()
        .map(|(name, _)| name.as_slice())
        .collect();
    let owners: Vec<_> = group.pending.iter().map(|entry| entry.consumer).collect();
    assert_eq!(
        (consumers, owners),
        (vec![b"me".as_slice()], vec![None, Some(0)])
    );
    assert_eq!(
        read_payload(&payload(values["s"])).as_ref(),
        Ok(values["s"])
    );
}

#[test]
fn the_types_of_redis_8_12_are_converted_or_skipped() {
    let events = read(include_bytes!("../../../../tests/golden/redis-8.12.rdb")).unwrap();
    let key = |name: &str| {
        let mut keys = events.iter().filter_map(|event| match event {
            Event::Key(key) => Some(key),
            _ => None,
        });
        keys.find(|it| it.name == name.as_bytes()).unwrap()
    };
    let long = "x".repeat(100);
    assert_eq!(
        key("short").value,
        Value::Hash(words(&["a", "1", "b", "two"]))
    );
    assert_eq!(
        key("long").value,
        Value::Hash(words(&["a", "1", "b", &long]))
    );
    let mut bits = vec![0; 20_001];
    bits[0] = 0x40;
    bits[100..10_000].fill(0xff);
    bits[10_000] = 0xe0;
    assert_eq!(key("bits").value, Value::String(bits));
    assert_eq!(
        key("huge").value,
        Value::Other("bitmap of more than 512 MiB".into())
    );
    for (lasting, expiring, len) in [("few", "few:expiring", 2), ("many", "many:expiring", 200)] {
        assert!(matches!(&key(lasting).value, Value::Set(it) if it.args().len() == len));
        assert_eq!(
            key(expiring).value,
            Value::Other("set with expiring members".into())
        );
    }
    assert!(events.contains(&Event::Protection));
    assert_eq!(key("blessed").expires_ms, Some(4_102_444_800_000));
}

#[test]
fn payloads_of_redis_8_10_have_their_templates_and_may_lack_the_checksum() {
    let listpack = |all: &[&str]| {
        let bytes = packed::to_listpack(words(all).args(), packed::TrailingLength::Padded);
        [&[bytes.len() as u8][..], &bytes].concat()
    };
    let fields = [
        [&[0][..], &listpack(&["a", "b"])].concat(),
        b"\x01\x02\x01a\x01b".to_vec(),
    ];
    let values = [
        (29, listpack(&["7", "1", "2"])),
        (31, b"\x011\x012".to_vec()),
    ];
    for fields in &fields {
        for (kind, values) in &values {
            let payload = |version| [&[*kind][..], fields, values, &[version, 0], &[0; 8]].concat();
            assert_eq!(
                read_payload(&payload(15)),
                Ok(Value::Hash(words(&["a", "1", "b", "2"])))
            );
            assert_eq!(read_payload(&payload(14)), Err(PayloadError::Footer));
        }
    }
}

#[test]
fn a_path_hash_of_valkey_9_2_is_skipped() {
    let body = b"\x17\x01p\x02\x02/a\x01\x01f\x01v\x02/b\x01\x01g\x01w\x00\x01k\x01v";
    let events = read(&of_valkey(&dump(body))).unwrap();
    assert!(matches!(&events[0], Event::Key(it) if it.value == Value::Other("path hash".into())));
    assert_eq!(events[1..], [string(0, b"k", None, b"v")]);
}

#[test]
fn versions_1_to_17_are_supported() {
    for version in 1..=17 {
        let mut old = format!("REDIS{version:04}").into_bytes();
        old.extend(b"\x00\x01k\x01v\xff");
        if version >= 5 {
            old.extend(SUM.checksum(&old).to_le_bytes());
        }
        assert_eq!(
            read(&old).unwrap(),
            [string(0, b"k", None, b"v")],
            "{version}"
        );
    }
    for other in [
        "REDIS0000",
        "REDIS0018",
        "REDIS0080",
        "VALKEY011",
        "VALKEY082",
        "REDIS 10.",
        "*3\r\n$3\r\nS",
        "",
        "REDIS",
    ] {
        assert!(read(other.as_bytes()).is_err(), "{other}");
    }
}

/// Replaces the header and the checksum of a dump.
fn of_valkey(dump: &[u8]) -> Vec<u8> {
    let mut bytes = [b"VALKEY080", &dump[9..dump.len() - 8]].concat();
    bytes.extend(SUM.checksum(&bytes).to_le_bytes());
    bytes
}

#[test]
fn expiring_hashes_of_valkey_9_are_read_and_migrated_slots_skipped() {
    let fields = [b"\x16\x01h\x02\x01a\x01b", TIME, b"\x01c\x01d", TIME].concat();
    let slots = b"\xf3\x03job\x02\x00\x05\x07\x40\x09\x00\x01k\x01v";
    let read = read(&of_valkey(&dump(&[&fields[..], slots].concat()))).unwrap();
    let time = Some(u64::from_le_bytes([9; 8]));
    let expiring = Value::ExpiringHash(words(&["a", "b", "c", "d"]), vec![time; 2]);
    assert!(matches!(&read[0], Event::Key(key) if key.value == expiring));
    assert_eq!(
        read[1..],
        [
            Event::Skipped("unfinished migration of slots".into()),
            string(0, b"k", None, b"v")
        ]
    );
}

#[test]
fn the_mark_after_the_dump_of_a_replica_is_ignored() {
    let dump = dump(b"\x00\x01k\x01v");
    let with_mark = |mark: &str| read(&[&dump, mark.as_bytes()].concat());
    assert_eq!(with_mark(&"0123456789abcdef".repeat(3)[..40]), read(&dump));
    for other in ["0".repeat(39), "0".repeat(41), "x".repeat(40)] {
        let error = with_mark(&other).unwrap_err();
        assert!(error.reason.contains("after the end"), "{error}");
    }
}

/// A dump with an item of every type.
fn rich() -> Vec<u8> {
    let mut body = b"\xfa\x01a\x01b\xfe\x00\xfb\x01\x01\xfd\x02\x00\x00\x00\x00\x01k\x01v".to_vec();
    let others = values().into_iter().map(|(_, kind, bytes)| (kind, bytes));
    for (kind, bytes) in others.chain(streams()) {
        body.extend([&[kind, 1, b'o'], bytes.as_slice()].concat());
    }
    body.extend([b"\x00\x01k", TEN_AS].concat());
    dump(&body)
}

#[test]
fn every_changed_missing_or_additional_byte_is_detected() {
    let whole = rich();
    assert!(read(&whole).is_ok());
    for at in 0..whole.len() {
        let error = read(&whole[..at]).unwrap_err();
        assert!(error.offset <= at as u64, "{error}");
        for bit in 0..8 {
            let mut changed = whole.clone();
            changed[at] ^= 1 << bit;
            assert!(read(&changed).is_err(), "byte {at}, bit {bit}");
        }
    }
    let error = read(&[whole.as_slice(), b"*1"].concat()).unwrap_err();
    assert!(error.reason.contains("after the end"), "{error}");
    let mut without_sum = whole.clone();
    without_sum.truncate(whole.len() - 8);
    without_sum.extend([0; 8]);
    assert_eq!(read(&without_sum), read(&whole), "0 is no checksum");
}

#[test]
fn the_size_of_reads_does_not_matter() {
    struct Trickle<'b>(&'b [u8], usize);
    impl Read for Trickle<'_> {
        fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
            let most = self.1.min(into.len());
            self.0.read(&mut into[..most])
        }
    }
    let whole = rich();
    for most in 1..20 {
        assert_eq!(
            events(Rdb::new(Trickle(&whole, most)).unwrap()),
            read(&whole),
            "{most}"
        );
    }
}

#[test]
fn invalid_input_does_not_panic_or_exhaust_memory() {
    let seed = std::env::var("MARLINE_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("MARLINE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let whole = rich();
    for _ in 0..20_000 {
        let mut bytes = whole[..whole.len() - 8].to_vec();
        bytes.extend([0; 8]);
        for _ in 0..random.usize(1..6) {
            let at = random.usize(9..bytes.len());
            bytes[at] = *random
                .choice(&[0, 0x7f, 0x80, 0x81, 0xc3, 0xff, random.clone().u8(..)])
                .unwrap();
        }
        bytes.truncate(random.usize(9..=bytes.len()));
        // Any result is valid, but a length of 2^63 must not be allocated.
        let _ = read(&bytes);
    }
    let far = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    for body in [
        [b"\x00\x01k".as_slice(), far].concat(),
        [b"\x00\x01k\xc3\x01".as_slice(), far, b"x"].concat(),
        [b"\x00\x01k\xc3".as_slice(), far, far].concat(),
        [b"\x01\x01k".as_slice(), far].concat(),
        [b"\x0d\x01k".as_slice(), far].concat(),
        [b"\xfa".as_slice(), far].concat(),
    ] {
        assert!(read(&dump(&body)).is_err(), "{body:?}");
    }
}

#[test]
fn the_value_of_a_module_is_read_only_if_its_type_is_wanted() {
    use super::value::{Module, Part};
    use super::write::{module_name, read_payload_with};
    let value = Value::Module(Box::new(Module {
        name: "ReJSON-RL".to_owned(),
        version: 3,
        parts: vec![
            Part::Integer(u64::MAX),
            Part::Float(0.5),
            Part::Double(-2.0),
            Part::String(b"{}".to_vec()),
        ],
    }));
    let payload = payload(&value);
    // The type, and the id that RedisJSON has in a dump.
    assert_eq!(payload[..10], *b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03");
    assert_eq!(module_name(&payload).as_deref(), Some("ReJSON-RL"));
    assert_eq!(
        read_payload_with(&payload, |it| it == "ReJSON-RL"),
        Ok(value)
    );
    assert_eq!(
        read_payload(&payload),
        Ok(Value::Other("module ReJSON-RL".into()))
    );
}
