//! Writes whose conditions the leader decides. The log has their results as plain operations.

use crate::command::conditional::{Condition, Conditional};
use crate::command::increment::{Amount, Increment};
use crate::command::op::{
    Action, Encoding, Event, GetExExpiry, Op, Set, SetAnswer, SetCondition, ValueType,
};
use crate::store::WRONG_TYPE;
use crate::wire::number;
use crate::wire::reply::Reply;

use super::{Failure, Interpreter};

impl Interpreter<'_> {
    /// SET IFEQ, DELEX and the like.
    pub(super) fn run_if(
        &mut self,
        conditional: &Conditional<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let (db, key, action) = (self.db, conditional.key, conditional.action.clone());
        let expected = match conditional.condition {
            Condition::Always | Condition::Exists(_) => action.value_type(),
            Condition::Matches { .. } => Some(ValueType::String),
        };
        let stored = self.lookup(key);
        if stored
            .zip(expected)
            .is_some_and(|(stored, expected)| stored.value_type() != expected)
        {
            return Err(conditional.wrong_type.unwrap_or(WRONG_TYPE));
        }
        let value = stored.map(|it| match conditional.condition {
            Condition::Always | Condition::Exists(_) => &[],
            Condition::Matches { .. } => it.read().value,
        });
        let action = match (conditional.condition.is_met(value)?, action) {
            (true, Action::Set(set)) if set.expiry.has_passed(self.time.at_ms) => {
                self.set_expired(key, &set, reply);
                return Ok(());
            }
            (true, action) => action,
            (false, Action::Set(set)) if set.answer == SetAnswer::OldValue => Action::Get,
            (false, Action::Set(_)) => {
                reply.nil();
                return Ok(());
            }
            (false, _) => {
                reply.int(0);
                return Ok(());
            }
        };
        self.operate(&Op { db, key, action }, reply);
        Ok(())
    }

    /// SET with a time in the past: deletes the key, if the condition is met.
    fn set_expired(&mut self, key: &[u8], set: &Set<'_>, reply: &mut Reply<'_>) {
        let exists = self.lookup(key).is_some();
        let is_met = set
            .condition
            .is_none_or(|it| (it == SetCondition::Present) == exists);
        let (db, action) = (self.db, Action::Get);
        match (set.answer, is_met) {
            (SetAnswer::OldValue, _) => drop(self.operate(&Op { db, key, action }, reply)),
            (_, true) => reply.ok(),
            (_, false) => reply.nil(),
        }
        if is_met {
            self.change(key, Action::Del);
        }
    }

    /// INCREX.
    pub(super) fn increment(
        &mut self,
        increment: &Increment<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let (key, entry) = (increment.key, self.entry(increment.key));
        let old = entry.map_or(Some(&b"0"[..]), |entry| entry.string());
        let sum = increment.sum(old.ok_or(WRONG_TYPE)?)?;
        let is_float = matches!(increment.amount, Amount::Float(_));
        reply.array(2);
        for text in [&sum.value, &sum.applied] {
            match number::parse_i64(text.as_bytes()) {
                Some(integer) if !is_float => reply.int(integer),
                _ => reply.decimal(text),
            }
        }
        if !sum.is_accepted {
            return Ok(());
        }
        let expire_at_ms = entry.and_then(|entry| entry.expire_at_ms);
        let expiry = match increment.keeps_expiry && expire_at_ms.is_some() {
            true => GetExExpiry::Keep,
            false => increment.expiry,
        };
        if matches!(expiry, GetExExpiry::At(at_ms) if at_ms <= self.time.at_ms) {
            self.change(key, Action::Del);
            return Ok(());
        }
        let (event, encoding) = match is_float {
            true => (Event::IncrByFloat, Encoding::Text),
            false => (Event::IncrBy, Encoding::Plain),
        };
        let value = sum.value.as_bytes();
        self.change(
            key,
            Action::Put {
                event,
                encoding,
                value,
                expire_at_ms,
            },
        );
        match expiry {
            GetExExpiry::Keep => {}
            GetExExpiry::Clear => drop(self.change(key, Action::Persist)),
            GetExExpiry::At(at_ms) => {
                let (at_ms, condition) = (at_ms.cast_signed(), None);
                self.change(key, Action::Expire { at_ms, condition });
            }
        }
        Ok(())
    }
}
