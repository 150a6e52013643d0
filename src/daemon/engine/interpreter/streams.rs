//! Commands on several streams.

use crate::command::op::{Action, Encoding, Op};
use crate::command::remote::Task;
use crate::command::stream_id::{
    ClaimIdle, Count, GroupRead, NoAck, Now, OptionalId, ReadFrom, StreamId,
};
use crate::command::stream_options::StreamOptions;
use crate::store::stored_key::StoredKey;
use crate::store::types::{stream, stream_groups};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::Interpreter;

/// The streams for which an XREADGROUP has a result, each with the id in the command.
type GroupReads<'a> = Vec<(&'a [u8], Option<StreamId>)>;

/// What XREADGROUP does with one stream at a time.
pub(crate) fn action_of<'a>(
    read: &GroupRead<'a>,
    after: Option<StreamId>,
    now_ms: u64,
) -> Action<'a> {
    let action = Action::XReadGroup {
        group: read.group,
        consumer: read.consumer,
        after: OptionalId(after),
        count: Count(read.count.map(|count| count as u64)),
        no_ack: NoAck(read.no_ack),
        now: Now(now_ms),
    };
    action.revised(StreamOptions {
        claim: ClaimIdle(read.claim_ms),
        ..StreamOptions::default()
    })
}

impl Interpreter<'_> {
    /// The id after which XREAD reads a stream; `None` if the key is no stream.
    pub fn stream_start(&mut self, key: &[u8], from: ReadFrom) -> Option<StreamId> {
        self.prepare([key]);
        let id = self
            .outline(key)
            .and_then(|it| stream::start(it.read(), from));
        self.keyspace.forward();
        id
    }

    /// XREAD.
    pub(super) fn read_streams(
        &mut self,
        keys: Args<'_>,
        after: &[ReadFrom],
        count: usize,
        reply: &mut Reply<'_>,
    ) {
        // If a key has another type, the command fails before it reads an entry.
        let is_stream = |key| {
            self.outline(key)
                .is_none_or(|it| it.encoding == Encoding::Stream)
        };
        let fails = self.keyspace.borrowed().is_some() && !keys.iter().all(is_stream);
        let excerpt = |(key, &from): (&[u8], &ReadFrom)| {
            let outline = self
                .outline(key)
                .map(StoredKey::read)
                .filter(|it| !fails && stream::has_news(*it, from))?;
            let id = stream::start(outline, from)?;
            self.excerpt(key, || Task::Entries(id.ms, id.number, count as u64))
        };
        let excerpts: Option<Vec<_>> =
            (self.keyspace.borrowed()).map(|_| keys.iter().zip(after).map(excerpt).collect());
        let entries = match &excerpts {
            Some(excerpts) => self.entries_of(keys, excerpts),
            None => self.entries(keys),
        };
        let streams: Vec<_> = keys.iter().zip(entries).collect();
        stream::read(&streams, after, count, reply);
    }

    /// XREADGROUP.
    pub(super) fn read_group(&mut self, read: &GroupRead<'_>, reply: &mut Reply<'_>) {
        let reads = match self.group_reads(read) {
            Ok(reads) => reads,
            Err(text) => return reply.error_bytes(&text),
        };
        match reads.len() {
            0 => reply.nil_array(),
            count => stream::begin_streams(count, reply),
        }
        let has_all = reads.len() == read.keys.len();
        for (key, after) in reads {
            let (db, action) = (self.db, self.action_on(key, read, after));
            self.operate(&Op { db, key, action }, reply);
        }
        if !has_all {
            self.touch_consumer(read);
        }
    }

    /// Creates the consumer of an XREADGROUP, or updates its time, in the streams that have no result for it.
    pub fn touch_consumer(&mut self, read: &GroupRead<'_>) {
        for key in read.keys.iter() {
            let is_due = |entry| {
                stream_groups::is_unseen(entry, read.group, read.consumer, read.now_ms)
                    && !stream_groups::has_result(entry, read.group, read.claim_ms, read.now_ms)
            };
            let is_due = match self.keyspace.remote_group(self.db, key, read) {
                Some(group) => group.is_unseen && !group.has_result,
                None => self.outline(key).is_some_and(|it| is_due(it.read())),
            };
            if is_due {
                self.change(key, self.action_on(key, read, None));
            }
        }
    }

    /// What XREADGROUP does with one stream. A remote one has the time of its lock, which is the same in each run.
    fn action_on<'a>(
        &self,
        key: &[u8],
        read: &GroupRead<'a>,
        after: Option<StreamId>,
    ) -> Action<'a> {
        let remote = self.keyspace.find_remote(self.db, key);
        action_of(read, after, remote.map_or(read.now_ms, |(at_ms, _)| at_ms))
    }

    /// # Errors
    /// The text of the error reply: a group does not exist.
    fn group_reads<'a>(&self, read: &GroupRead<'a>) -> Result<GroupReads<'a>, Vec<u8>> {
        let mut reads = Vec::new();
        for (key, &after) in read.keys.iter().zip(&read.after) {
            let remote = self.keyspace.remote_group(self.db, key, read);
            let has_group = |entry| match remote {
                Some(group) => Ok(group.exists),
                None => stream_groups::has_group(entry, read.group),
            };
            let entry = self.outline(key).map(StoredKey::read);
            let entry = match entry.map(|it| (it, has_group(it))) {
                Some((entry, Ok(true))) => entry,
                Some((_, Err(text))) => return Err(text.into()),
                None | Some((_, Ok(false))) => {
                    let text = [
                        b"NOGROUP No such key '",
                        key,
                        b"' or consumer group '",
                        read.group,
                        b"' in XREADGROUP with GROUP option",
                    ];
                    return Err(text.concat());
                }
            };
            // A stream that is named twice has those entries left that the reads before do not take.
            let has_result = || match reads.iter().filter(|&&it| it == (key, None)).count() {
                0 => remote.map_or_else(
                    || stream_groups::has_result(entry, read.group, read.claim_ms, read.now_ms),
                    |group| group.has_result,
                ),
                earlier => {
                    let taken = earlier.saturating_mul(read.count.unwrap_or(usize::MAX));
                    let local = || stream_groups::count_undelivered(entry, read.group);
                    remote.map_or_else(local, |group| group.undelivered as usize) > taken
                }
            };
            if after.is_some() || has_result() {
                reads.push((key, after));
            }
        }
        Ok(reads)
    }
}
