//! Replies in each format.

use super::*;

fn written(format: ReplyFormat, write: impl FnOnce(&mut Reply<'_>)) -> String {
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, format);
    write(&mut reply);
    assert!(reply.is_complete());
    String::from_utf8(out).expect("readable")
}

fn sample(reply: &mut Reply<'_>) {
    reply.array(5);
    reply.bulk(b"two words");
    reply.int(-3);
    reply.nil();
    reply.map(1);
    reply.bulk(b"k");
    reply.array(0);
    reply.simple("OK");
}

#[test]
fn a_reply_is_encoded_in_every_format() {
    let resp2 = "*5\r\n$9\r\ntwo words\r\n:-3\r\n$-1\r\n*2\r\n$1\r\nk\r\n*0\r\n+OK\r\n";
    assert_eq!(written(ReplyFormat::Resp2, sample), resp2);
    let resp3 = "*5\r\n$9\r\ntwo words\r\n:-3\r\n_\r\n%1\r\n$1\r\nk\r\n*0\r\n+OK\r\n";
    assert_eq!(written(ReplyFormat::Resp3, sample), resp3);
    assert_eq!(
        written(ReplyFormat::Line, sample),
        "*5 \"two words\" -3 (nil) *2 k *0 OK\n"
    );
    assert_eq!(
        written(ReplyFormat::Json, sample),
        "[\"two words\",-3,null,{\"k\":[]},\"OK\"]\n"
    );
}

#[test]
fn shared_values_are_copied_to_their_places() {
    let value = |byte: u8| SharedSlice::new(vec![byte; 9].into(), 1..4);
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2).sharing();
    reply.shared(value(b'a'));
    let from = reply.len();
    reply.array(3);
    reply.shared(value(b'b'));
    reply.int(7);
    reply.shared(value(b'c'));
    reply.copy_shared(from);
    let copied = "*3\r\n$3\r\nbbb\r\n:7\r\n$3\r\nccc\r\n";
    assert_eq!(reply.written_from(from), copied.as_bytes());
    let left: Vec<usize> = reply.take_shared().iter().map(|(at, _)| *at).collect();
    assert_eq!(left, [4]);
}

#[test]
fn a_text_in_the_line_format_is_enclosed_in_empty_lines() {
    let info = |reply: &mut Reply<'_>| reply.verbatim("# Server\r\nport:1\r\n\r\n# Clients\r\n");
    assert_eq!(
        written(ReplyFormat::Line, info),
        "\n# Server\nport:1\n# Clients\n\n"
    );
    let help = |reply: &mut Reply<'_>| reply.lines(&["GET key".to_owned(), "  \x1b".to_owned()]);
    assert_eq!(written(ReplyFormat::Line, help), "\nGET key\n  \\x1b\n\n");
    assert_eq!(
        written(ReplyFormat::Json, help),
        "[\"GET key\",\"  \\u001b\"]\n"
    );
    let nested = |reply: &mut Reply<'_>| {
        reply.array(2);
        reply.verbatim("a b\n");
        reply.simple("two words");
    };
    assert_eq!(
        written(ReplyFormat::Line, nested),
        "*2 \"a b\\n\" \"two words\"\n"
    );
}

#[test]
fn an_error_is_printable() {
    let error = |reply: &mut Reply<'_>| {
        reply.error_bytes(b"ERR unknown '\x1b[31m\xc2\x9b\xff\xc3\xbc'");
        reply.extend_error(" - HELP");
    };
    assert_eq!(
        written(ReplyFormat::Resp2, error),
        "-ERR unknown '\\x1b[31m\\xc2\\x9b\\xff\u{fc}' - HELP\r\n"
    );
    assert!(written(ReplyFormat::Json, error).ends_with("' - HELP\"}\n"));
}

#[test]
fn a_reply_in_a_one_line_format_is_one_line() {
    let error = |reply: &mut Reply<'_>| reply.error_bytes(b"ERR unknown command 'a\r\nb'");
    assert_eq!(
        written(ReplyFormat::Line, error),
        "-ERR unknown command 'a  b'\n"
    );
    assert_eq!(
        written(ReplyFormat::Json, error),
        "{\"error\":\"ERR unknown command 'a\\r\\nb'\"}\n"
    );
    assert_eq!(
        written(ReplyFormat::Resp2, error),
        "-ERR unknown command 'a  b'\r\n"
    );
    let binary = |reply: &mut Reply<'_>| reply.bulk(b"\xff\n");
    assert_eq!(written(ReplyFormat::Line, binary), "\"\\xff\\n\"\n");
    assert_eq!(
        written(ReplyFormat::Json, binary),
        "{\"base64\":\"/wo=\"}\n"
    );
    let integer_key = |reply: &mut Reply<'_>| {
        reply.map(1);
        reply.int(1);
        reply.int(2);
    };
    assert_eq!(written(ReplyFormat::Json, integer_key), "{\"1\":2}\n");
}
