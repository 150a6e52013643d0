//! Clients whose replies show whether every command runs exactly once, in its order: on a node and behind the balancer.
//!
//! Each client has a list of its own and pipelines commands whose replies follow from its length. After an error or the
//! end of its connection, it continues with another list. The clients of the balancer use RESP2, `HELLO LINE` or
//! `HELLO JSON`.

use std::collections::VecDeque;

use marline::wire::reply::{ReplyFormat, encoded};

use super::world::{Client, Entrance, World};

/// Commands that a client sends at once, at most.
const PIPELINE_MAX: u64 = 4;
/// Longest pause of a client, in nanoseconds.
const PAUSE_NS: u64 = 200_000_000;
/// Nanoseconds after which a connection without a reply counts as lost.
const TIMEOUT_NS: u64 = 40_000_000_000;

struct Pusher {
    entrance: Entrance,
    format: ReplyFormat,
    conn: Option<Client>,
    /// Whether the next line is the reply to HELLO.
    awaits_greeting: bool,
    key: String,
    /// The length of the list after all commands that were sent.
    len: u64,
    /// The lines that are still to arrive.
    expected: VecDeque<String>,
    /// Its last commands, and the lines that have arrived since.
    history: String,
    /// When it has sent its commands, or sends the next ones.
    at: u64,
}

/// The clients.
pub struct Once {
    pushers: Vec<Pusher>,
    lists: u64,
    /// Lines that were as expected.
    pub replies: u64,
    /// Errors, lost connections and timeouts.
    pub interruptions: Vec<String>,
    /// The longest time until all replies of a pipeline had arrived, in nanoseconds.
    pub longest_ns: u64,
}

impl Pusher {
    fn send_next(&mut self, world: &mut World, conn: Client) {
        let (key, choice) = (&self.key, world.net.random() % 7);
        self.len += u64::from(choice < 4);
        let len = format!(":{}", self.len);
        let (text, lines): (String, &[&str]) = match choice {
            0 => (format!("RPUSH {key} x"), &[&len]),
            1 => (
                format!("EVAL \"return redis.call('RPUSH', KEYS[1], 'x')\" 1 {key}"),
                &[&len],
            ),
            2 => (
                format!("MULTI\nRPUSH {key} x\nLLEN {key}\nEXEC"),
                &["+OK", "+QUEUED", "+QUEUED", "*2", &len, &len],
            ),
            3 => (
                format!("RPUSH {key} x x\nBLPOP {key} 0"),
                &[
                    &format!(":{}", self.len + 1),
                    "*2",
                    &format!("${}", key.len()),
                    key,
                    "$1",
                    "x",
                ],
            ),
            // The first one has no effect, unless it runs after the second one.
            4 => (
                format!("DEL {key}!\nSET {key}! x\nDEL {key}! {key}!"),
                &[":0", "+OK", ":1"],
            ),
            _ => (format!("LLEN {key}"), &[&len]),
        };
        let resp = lines.join("\r\n") + "\r\n";
        let replies = encoded(self.format, |it| it.relay(resp.as_bytes()));
        let replies = String::from_utf8(replies).unwrap();
        self.expected.extend(replies.lines().map(str::to_owned));
        if self.format != ReplyFormat::Resp2 && choice < 2 {
            world.send(conn, "# it's a comment");
        }
        self.history += &format!("{text}\n");
        world.send(conn, &text);
    }
}

impl Once {
    pub fn new(entrances: &[Entrance]) -> Once {
        use ReplyFormat::{Json, Line, Resp2};
        let pusher = |(at, &entrance): (usize, &Entrance)| Pusher {
            entrance,
            format: match entrance {
                Entrance::Balancer => [Resp2, Line, Json, Resp2][at % 4],
                Entrance::Node(_) => Resp2,
            },
            conn: None,
            awaits_greeting: false,
            key: String::new(),
            len: 0,
            expected: VecDeque::new(),
            history: String::new(),
            at: 0,
        };
        Once {
            pushers: entrances.iter().enumerate().map(pusher).collect(),
            lists: 0,
            replies: 0,
            interruptions: Vec::new(),
            longest_ns: 0,
        }
    }

    /// Checks the replies that have arrived, and sends the next commands.
    pub fn run(&mut self, world: &mut World) {
        for at in 0..self.pushers.len() {
            if let Err(why) = self.receive(world, at) {
                let pusher = &mut self.pushers[at];
                let text = format!("{} ({:?}): {why}", pusher.key, pusher.entrance);
                world.log(&text);
                self.interruptions.push(text);
                pusher
                    .conn
                    .take()
                    .into_iter()
                    .for_each(|it| world.close(it));
                pusher.expected.clear();
                pusher.at = world.net.now() + PAUSE_NS;
            }
            if self.pushers[at].expected.is_empty() && self.pushers[at].at <= world.net.now() {
                self.send(world, at);
            }
        }
    }

    fn send(&mut self, world: &mut World, at: usize) {
        let pusher = &mut self.pushers[at];
        let conn = *pusher.conn.get_or_insert_with(|| {
            self.lists += 1;
            (pusher.key, pusher.len) = (format!("{{once{}}}", self.lists), 0);
            let conn = match pusher.entrance {
                Entrance::Balancer => world.connect_to_balancer(),
                Entrance::Node(node) => world.connect_silently(node),
            };
            pusher.awaits_greeting = pusher.format != ReplyFormat::Resp2;
            if pusher.awaits_greeting {
                world.send(conn, &format!("HELLO {:?}", pusher.format));
            }
            conn
        });
        pusher.history = format!("at {} ns:\n", world.net.now());
        for _ in 0..=world.net.random() % PIPELINE_MAX {
            pusher.send_next(world, conn);
        }
        pusher.at = world.net.now();
    }

    fn receive(&mut self, world: &mut World, at: usize) -> Result<(), String> {
        let (pusher, now) = (&mut self.pushers[at], world.net.now());
        let Some(conn) = pusher.conn else {
            return Ok(());
        };
        while let Some(line) = world.line(conn) {
            if line.starts_with('-') || line.starts_with("{\"error\"") {
                return Err(line);
            } else if std::mem::take(&mut pusher.awaits_greeting) {
                continue;
            }
            pusher.history += &format!("-> {line}\n");
            let (history, entrance) = (&pusher.history, pusher.entrance);
            assert_eq!(
                Some(line),
                pusher.expected.pop_front(),
                "{entrance:?}: a command has not run exactly once in its place, {history}"
            );
            self.replies += 1;
            if pusher.expected.is_empty() {
                self.longest_ns = self.longest_ns.max(now - pusher.at);
                pusher.at = now + world.net.random() % PAUSE_NS;
            }
        }
        match () {
            () if world.is_closed(conn) => Err("disconnected".to_owned()),
            () if !pusher.expected.is_empty() && now > pusher.at + TIMEOUT_NS => {
                Err("no reply".to_owned())
            }
            () => Ok(()),
        }
    }

    /// Whether a client waits for a reply.
    pub fn is_waiting(&self) -> bool {
        self.pushers.iter().any(|it| !it.expected.is_empty())
    }

    pub fn disconnect_all(&mut self, world: &mut World) {
        let conns = self.pushers.drain(..).filter_map(|pusher| pusher.conn);
        conns.for_each(|conn| world.close(conn));
    }
}
