//! Writes to streams that depend on options of the node. They become operations that depend on none.

use crate::command::op::{Action, Effect, Event, Op};
use crate::command::stream_id::{IdmpDuration, IdmpMaxSize, Limit, ReadFrom, Trim};
use crate::command::stream_options::{References, StreamOptions};
use crate::store::types::{stream, stream_nodes, stream_producers};
use crate::wire::reply::Reply;

use super::Interpreter;

impl Interpreter<'_> {
    /// Executes an operation with the options of Redis 8, or any other while new streams get limits of their own.
    pub(super) fn operate_with_settings(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) -> Effect {
        let (mut options, action) = match &op.action {
            Action::XRevised { options, action } => (*options, &**action),
            action => (StreamOptions::default(), action),
        };
        let creates = matches!(action, Action::XAdd { .. } | Action::XGroupCreate { .. });
        let idempotency = self
            .keyspace
            .streams
            .idempotency
            .filter(|_| creates && self.lookup(op.key).is_none());
        let (mut first, limit) = (action.clone(), options.limit.0);
        let trim = match &mut first {
            Action::XAdd { trim, .. } | Action::XTrim { trim }
                if trim.is_approximate() && options.references == References::Keep =>
            {
                options.limit = Limit(None);
                Some(std::mem::replace(trim, Trim::None))
            }
            _ => None,
        };
        if trim.is_none() && idempotency.is_none() {
            return self.apply(op, reply);
        }
        if let Action::XTrim { .. } = first {
            return self.trim_nodes(op.key, (trim.unwrap_or(Trim::None), limit), reply);
        }
        // Setting the limits would clear the first message.
        let producer = options.producer.take_if(|_| idempotency.is_some());
        let is_revised =
            options.are_new() || trim.is_none() && matches!(op.action, Action::XRevised { .. });
        let first = if is_revised {
            first.revised(options)
        } else {
            first
        };
        let effect = self.apply(
            &Op {
                action: first,
                ..*op
            },
            reply,
        );
        if let Some(limits) = idempotency.filter(|_| self.lookup(op.key).is_some()) {
            self.limit_messages(op.key, limits, producer.map(|names| (names.into(), action)));
        }
        if let Some(trim) = trim.filter(|_| effect.has(Event::XAdd)) {
            self.trim_nodes(
                op.key,
                (trim, limit),
                &mut Reply::discarded(&mut Vec::new()),
            );
        }
        effect
    }

    /// Trims a stream with `~`, and replies as XTRIM.
    fn trim_nodes(
        &mut self,
        key: &[u8],
        trim: (Trim, Option<u64>),
        reply: &mut Reply<'_>,
    ) -> Effect {
        let (settings, walks) = (self.keyspace.streams, &self.keyspace.stream_walks);
        let counts = self
            .entry(key)
            .and_then(|it| stream_nodes::trimmed(walks, (key, it), trim, settings));
        let trim = counts.map_or(Trim::None, |(len, count)| Trim::MaxLen {
            len: (len - count) as u64,
            is_approximate: false,
        });
        let (db, action) = (self.db, Action::XTrim { trim });
        self.apply(&Op { db, key, action }, reply)
    }

    /// Sets the limits of a new stream, and records the message of the XADD that has created it.
    fn limit_messages(
        &mut self,
        key: &[u8],
        (seconds, messages): (u64, u64),
        first: Option<([&[u8]; 2], &Action<'_>)>,
    ) {
        let (duration, messages) = (IdmpDuration(Some(seconds)), IdmpMaxSize(Some(messages)));
        self.change(key, Action::XCfgSet { duration, messages });
        let id = self
            .entry(key)
            .and_then(|it| stream::start(it, ReadFrom::New));
        if let (Some(([producer, message], Action::XAdd { fields, .. })), Some(id)) = (first, id) {
            let content = stream_producers::name_of_content(fields.pairs());
            let message = if message.is_empty() {
                &content
            } else {
                message
            };
            self.change(
                key,
                Action::XIdmpRecord {
                    producer,
                    message,
                    id,
                },
            );
        }
    }
}
