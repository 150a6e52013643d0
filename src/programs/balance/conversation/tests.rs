//! What a node is sent, and what the client gets, before and after a loss.

use super::line_formats::Leniency;
use super::reply::{NO_RECEIVERS, UNDECIDED_MAX};
use super::*;
use crate::balance::nodes::Fate;
use crate::wire::opening;
use crate::wire::request::OwnedArgs;

const OK: &str = "+OK\r\n";

/// A client and its present node. Requests are inline.
struct Talk(Conversation, Numbering, Scripts);

impl Talk {
    fn new() -> Talk {
        Talk(
            Conversation::default(),
            Numbering::new(9),
            Scripts::default(),
        )
    }

    fn add(&mut self, lines: &[&str]) {
        for line in lines {
            let mut args = OwnedArgs::default();
            line.split(' ').for_each(|word| args.push(word.as_bytes()));
            self.0
                .on_request(args.args(), format!("{line}\r\n").as_bytes(), None);
        }
    }

    /// What the node gets after these requests, with `;` between the lines.
    fn send(&mut self, lines: &[&str]) -> String {
        self.add(lines);
        let mut out = Vec::new();
        self.0.take_unsent(&mut self.1, &self.2, 0, &mut out);
        String::from_utf8(out)
            .unwrap()
            .trim_end()
            .replace("\r\n", ";")
    }

    fn reply(&mut self, reply: &str) -> Verdict {
        self.0.on_reply(0, reply.as_bytes(), &mut self.1, &self.2)
    }

    fn answer(&mut self, lines: &[&str]) {
        self.send(lines);
        lines
            .iter()
            .for_each(|_| assert_eq!(self.reply(OK), Verdict::Pass));
    }

    /// Returns true if another node may get the requests at once.
    fn lose(&mut self, loss: Loss) -> bool {
        self.0.on_connected();
        let result = (self.0).on_lost(loss, &Suspect::default(), 0);
        result.is_ok() && !self.0.is_suspended()
    }
}

#[test]
fn a_write_and_the_reads_before_it_are_repeated_with_their_numbers() {
    let mut it = Talk::new();
    let sent = it.send(&["GET a", "INCR a", "GET b"]);
    assert_eq!(sent, "REPL ONCE 1 9:1 GET a;REPL ONCE 1 9:2 INCR a;GET b");
    assert_eq!(it.send(&["DEL b"]), "", "GET b would see it when repeated");
    assert!(it.lose(Loss::Closed));
    let sent =
        "REPL ONCE 2 9:1 GET a;REPL ONCE 2 9:2 INCR a;REPL ONCE 2 9:3 GET b;REPL ONCE 1 9:4 DEL b";
    assert_eq!(it.send(&[]), sent);
    assert_eq!(it.0.numbers().collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn a_request_in_resp_keeps_its_arguments_within_repl_once() {
    let mut out = Vec::new();
    let text = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n";
    Numbering::new(9).wrap((10, Attempt::First), 2, text, &mut out);
    let words = with_args(&out, |args| args.iter().collect::<Vec<_>>().join(&b' '));
    assert_eq!(words.unwrap(), b"REPL ONCE 1 9:10 INCR a");
}

#[test]
fn a_request_is_not_sent_to_a_third_node_after_two_have_crashed() {
    let mut it = Talk::new();
    for loss in [Loss::Closed, Loss::Abandoned, Loss::Refused] {
        it.send(&["INCR a"]);
        assert!(it.lose(loss));
    }
    it.send(&[]);
    assert!(!it.lose(Loss::Closed));
}

#[test]
fn a_request_that_was_lost_twice_waits_for_the_fate_of_its_nodes() {
    for (fate, has_crashed_two, waits) in [
        (Fate::Survived, false, false),
        (Fate::Unknown, false, true),
        (Fate::Ended, true, true),
    ] {
        let mut it = Talk::new();
        it.send(&["GET a"]);
        assert!(it.lose(Loss::Closed));
        it.send(&[]);
        assert!(!it.lose(Loss::Closed));
        assert_eq!(it.0.review_suspects(|_| fate), has_crashed_two);
        assert_eq!(it.0.is_suspended(), waits);
    }
}

#[test]
fn the_pause_before_a_repetition_doubles_while_nodes_survive_the_loss_of_a_request() {
    let mut it = Talk::new();
    it.add(&["GET a"]);
    for pause_ms in [0, 50, 100, 200, 400, 800, 1_600, 1_600] {
        it.send(&[]);
        it.lose(Loss::Closed);
        it.0.review_suspects(|_| Fate::Survived);
        assert_eq!(it.0.backoff().unwrap_or_default().as_millis(), pause_ms);
    }
    it.send(&[]);
    it.reply(OK);
    it.send(&["GET b"]);
    it.lose(Loss::Closed);
    assert_eq!(it.0.backoff(), None);
}

#[test]
fn a_crash_does_not_count_for_a_request_that_has_waited_in_a_backlog() {
    for (first, gap_ms, continues) in [
        ("INCR a", 300, true),
        ("INCR a", 20, false),
        ("PING", 300, false),
    ] {
        let mut it = Talk::new();
        it.send(&[first, "INCR b", "INCR c"]);
        assert!(it.lose(Loss::Closed));
        it.send(&[]);
        for ms in [1_000, 1_000 + gap_ms] {
            it.0.on_reply(ms * 1_000_000, OK.as_bytes(), &mut it.1, &it.2);
        }
        assert_eq!(it.lose(Loss::Closed), continues, "{first}, {gap_ms} ms");
        it.send(&[]);
        assert!(!it.lose(Loss::Closed), "INCR c has crashed two nodes");
    }
}

#[test]
fn an_administrative_command_is_not_repeated() {
    let mut it = Talk::new();
    it.send(&["ACL SETUSER a"]);
    assert!(!it.lose(Loss::Closed));
}

#[test]
fn a_refused_request_goes_to_the_next_node_as_a_first_attempt() {
    let mut it = Talk::new();
    it.send(&["INCR a", "INCR b"]);
    let verdict = it.reply("-ERR the node is stopping\r\n");
    assert!(verdict == Verdict::Repeat(Loss::Refused) && it.lose(Loss::Refused));
    assert_eq!(
        it.send(&[]),
        "REPL ONCE 1 9:1 INCR a;REPL ONCE 2 9:2 INCR b"
    );
}

#[test]
fn a_transaction_is_restored_and_returns_nil_if_it_has_watched() {
    let mut it = Talk::new();
    it.answer(&["WATCH a", "MULTI", "SET a 1"]);
    assert!(!it.0.is_movable() && it.lose(Loss::Closed));
    let sent = it.send(&["EXEC", "MULTI", "DEL a", "EXEC"]);
    let expected = "WATCH a;MULTI;SET a 1;REPL ONCE 0 9:1 EXEC;MULTI;DEL a;REPL ONCE 1 9:2 EXEC";
    assert_eq!(sent, expected);
    assert_eq!([OK; 3].map(|reply| it.reply(reply)), [Verdict::Hide; 3]);
    assert_eq!(it.reply("*-1\r\n"), Verdict::Pass);
}

#[test]
fn a_setting_counts_only_if_it_has_succeeded() {
    let mut it = Talk::new();
    it.send(&["AUTH wrong"]);
    it.reply("-WRONGPASS\r\n");
    it.answer(&[
        "MULTI",
        "SELECT 1",
        "DISCARD",
        "MULTI",
        "SELECT 2",
        "SELECT 99",
    ]);
    assert_eq!(it.0.settings().requests().1, 0);
    it.send(&["EXEC"]);
    it.reply("*2\r\n+OK\r\n-ERR no\r\n");
    assert!(
        it.0.settings()
            .requests()
            .0
            .ends_with(b"SELECT\r\n$1\r\n2\r\n")
    );
}

#[test]
fn a_subscriber_gets_each_confirmation_once_and_no_message_after_a_gap() {
    let confirmation = "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n";
    let message = "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nx\r\n";
    let mut it = Talk::new();
    it.send(&["SUBSCRIBE a", "SUBSCRIBE b c"]);
    let replies = [confirmation, message, confirmation];
    assert_eq!(replies.map(|reply| it.reply(reply)), [Verdict::Pass; 3]);
    assert!(it.lose(Loss::Closed));
    assert_eq!(it.send(&[]), "*2;$9;SUBSCRIBE;$1;a;SUBSCRIBE b c");
    let replies = [confirmation, message, confirmation, confirmation];
    let expected = [Verdict::Hide, Verdict::Hide, Verdict::Hide, Verdict::Pass];
    assert_eq!(replies.map(|reply| it.reply(reply)), expected);
    assert!(it.0.is_idle() && it.0.is_ended_by_gap());
}

#[test]
fn a_message_is_published_at_most_once() {
    let mut it = Talk::new();
    it.send(&["PUBLISH a b", "PUBLISH a c"]);
    for _ in 0..2 {
        assert!(it.lose(Loss::Abandoned));
        assert_eq!(it.send(&[]), "*4;$4;REPL;$4;LOST;$7;PUBLISH;$1;a;PING");
    }
    // A node of an earlier release does not know the report.
    for reply in ["-ERR unknown subcommand\r\n", "+PONG\r\n"] {
        assert_eq!(it.reply(reply), Verdict::Replace(NO_RECEIVERS));
    }
}

#[test]
fn a_cache_is_invalidated_with_its_node_and_names_no_other_client() {
    let mut it = Talk::new();
    it.answer(&["HELLO 3", "CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES"]);
    let result = it.0.on_lost(Loss::Closed, &Suspect::default(), 0);
    assert_eq!(result, Ok(INVALIDATE_ALL));
    assert_eq!(it.send(&["GET a"]), "CLIENT CACHING YES;GET a");
    let sent = it.send(&["CLIENT TRACKING ON REDIRECT 7"]);
    assert_eq!(sent.as_bytes(), REDIRECT_TO_NONE.trim_ascii_end());
}

#[test]
fn a_transaction_that_only_reads_has_a_number_only_before_a_write() {
    let mut it = Talk::new();
    assert_eq!(it.send(&["MULTI", "GET a", "EXEC"]), "MULTI;GET a;EXEC");
    assert_eq!(it.send(&["DEL a"]), "", "EXEC would see it when repeated");
    assert!(it.lose(Loss::Closed));
    let sent = "MULTI;GET a;REPL ONCE 2 9:1 EXEC;REPL ONCE 1 9:2 DEL a";
    assert_eq!(it.send(&[]), sent);
}

#[test]
fn the_next_node_gets_a_script_with_its_first_call() {
    let call = format!("EVALSHA {} 0", crate::script::machine::hash(b"text"));
    let is_supplied = |it: &mut Talk| {
        let sent = it.send(&[&call]);
        it.reply(OK);
        sent.contains("SCRIPT;$4;EVAL;$4;text;")
    };
    let mut it = Talk::new();
    it.answer(&["EVAL text 0"]);
    assert!(!is_supplied(&mut it) && it.lose(Loss::Closed));
    assert!(is_supplied(&mut it) && !is_supplied(&mut it));
    assert!(it.lose(Loss::Closed));
    assert!(!it.send(&["SCRIPT FLUSH", &call]).contains("text"));
}

#[test]
fn an_element_is_put_back_if_its_client_has_left_while_it_waited() {
    let element = "*2\r\n$1\r\nq\r\n$1\r\nx\r\n";
    for (has_waited, verdict) in [
        (false, Verdict::Pass),
        (true, Verdict::Close(Closure::Left)),
    ] {
        let mut it = Talk::new();
        it.send(&["BRPOP q 0"]);
        it.0.on_end();
        if has_waited {
            assert_eq!(it.reply(&opening::waiting(1)), Verdict::Hide);
        }
        assert_eq!(it.reply(element), verdict);
        assert_eq!(it.0.revoke(), has_waited);
        let revocation = ["", "REPL ONCE 3 9:1 BRPOP q 0"][usize::from(has_waited)];
        assert_eq!(it.send(&[]), revocation);
    }
}

#[test]
fn an_error_that_precedes_the_kept_reply_is_not_the_outcome_of_a_repeated_write() {
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    for (error, verdict) in [
        ("-BUSY Redis is busy\r\n", Verdict::Repeat(Loss::Refused)),
        ("-NOPERM no\r\n", Verdict::Close(Closure::Denied)),
        (aborted, Verdict::Close(Closure::Denied)),
    ] {
        let mut it = Talk::new();
        it.send(&["INCR a", "INCR b"]);
        assert_eq!(it.reply(error), Verdict::Pass, "a first attempt");
        assert!(it.lose(Loss::Closed));
        it.send(&[]);
        assert_eq!(it.reply(error), verdict);
    }
}

#[test]
fn a_repeated_write_that_cannot_move_on_is_not_reported_as_unexecuted() {
    for error in ["-BUSY Redis is busy\r\n", "-LOADING Marline is loading\r\n"] {
        let mut it = Talk::new();
        it.send(&["INCR a"]);
        assert!(it.lose(Loss::Closed));
        it.send(&[]);
        it.0.pass_on();
        assert_eq!(it.reply(error), Verdict::Close(Closure::NotRepeatable));
    }
}

#[test]
fn a_cache_is_invalidated_after_a_kept_reply() {
    let mut it = Talk::new();
    it.answer(&["HELLO 3", "CLIENT TRACKING ON"]);
    it.send(&["GET k", "INCR x"]);
    assert!(it.lose(Loss::Closed));
    it.send(&[]);
    assert_eq!(it.reply("$3\r\nold\r\n"), Verdict::Append(INVALIDATE_ALL));
}

#[test]
fn a_transaction_with_an_administrative_command_is_not_repeated() {
    let mut it = Talk::new();
    it.answer(&["MULTI", "CONFIG RESETSTAT"]);
    assert!(it.0.can_continue());
    it.send(&["EXEC"]);
    assert!(!it.lose(Loss::Closed));
}

#[test]
fn a_script_that_returns_the_error_of_a_deposed_leader_ends() {
    let (mut it, mut attempts) = (Talk::new(), 1);
    it.send(&["EVAL x 0"]);
    let error = "-TRYAGAIN the shard has a new leader: repeat the request\r\n";
    let last = loop {
        match it.reply(error) {
            Verdict::Repeat(loss) => assert!(it.lose(loss) && attempts <= UNDECIDED_MAX),
            last => break last,
        }
        it.send(&[]);
        attempts += 1;
    };
    assert_eq!(
        last,
        Verdict::Close(Closure::Undecided),
        "the script may have been executed"
    );
}

#[test]
fn answered_requests_count_while_another_node_would_need_them() {
    let mut it = Talk::new();
    it.answer(&["WATCH a", "WATCH a"]);
    assert_eq!(it.0.bytes(), 18 + 2 * size_of::<Request>());
    it.answer(&["UNWATCH"]);
    assert_eq!(it.0.bytes(), 0);
}

#[test]
fn with_marks_only_a_marked_error_is_a_refusal() {
    let (stopping, mark) = ("-ERR the node is stopping\r\n", ">2\r\n+outcome\r\n+u\r\n");
    let mut it = Talk::new();
    it.0.marks.begin();
    it.send(&["EVAL text 0", "EVAL text 0", "INCR a"]);
    assert_eq!(it.reply(stopping), Verdict::Pass);
    let killed = str::from_utf8(opening::KILLED).unwrap();
    assert_eq!(it.reply(killed), Verdict::Pass);
    assert_eq!(it.reply(mark), Verdict::Hide);
    assert_eq!(
        it.reply("-ERR any words\r\n"),
        Verdict::Repeat(Loss::Refused)
    );
}

#[test]
fn replies_are_read_until_the_node_has_ended_its_marks() {
    let mut it = Talk::new();
    it.0.marks.begin();
    assert_eq!(it.send(&["MONITOR"]), "REPL RAW;MONITOR");
    assert!(!it.0.is_unread());
    assert_eq!(it.reply(">2\r\n+outcome\r\n+E\r\n"), Verdict::Hide);
    assert!(it.0.is_unread());
}

#[test]
fn a_comment_after_a_pending_hello_has_a_reply_only_if_that_fails() {
    for (reply, is_idle) in [("Marline\n", true), ("-NOAUTH no\r\n", false)] {
        let mut it = Talk::new();
        it.add(&["HELLO LINE"]);
        assert_eq!(it.0.leniency(), Leniency::Undecided);
        it.0.on_typed(Typed::Comment, b"# note\r\n");
        assert_eq!(it.send(&[]), "HELLO LINE;# note");
        assert_eq!(it.reply(reply), Verdict::Pass);
        assert_eq!(it.0.is_idle(), is_idle);
        assert_eq!(it.0.leniency() == Leniency::Lenient, is_idle);
    }
}

#[test]
fn a_reply_that_resembles_a_message_ends_at_the_timing_mark_after_it() {
    for (hello, confirmation, message) in [
        (
            "HELLO JSON",
            "[\"subscribe\",\"a\",1]\n",
            "[\"message\",\"a\",\"x\"]\n",
        ),
        ("HELLO LINE", ">3 subscribe a 1\n", ">3 message a x\n"),
    ] {
        for reply in ["1\n", message] {
            let mut it = Talk::new();
            it.add(&[hello, "SUBSCRIBE a", "EVAL text 0"]);
            let mut sent = Vec::new();
            it.0.take_unsent(&mut it.1, &it.2, 0, &mut sent);
            assert!(sent.ends_with(lines::TIMING_MARK));
            for line in ["greeting\n", confirmation, message, reply, message] {
                assert!(it.reply(line) == Verdict::Pass && !it.0.is_idle());
            }
            let verdict = it.0.on_reply(0, lines::TIMING_ANSWER, &mut it.1, &it.2);
            assert!(verdict == Verdict::Hide && it.0.is_idle());
        }
    }
}
