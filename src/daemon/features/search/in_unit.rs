//! The queries of transactions and scripts, which run at once on the latest keys.
//!
//! With several shards, the unit has locked all lenders. `main` searches its own keys and the changed ones, and polls
//! the lenders about the others. Without their answers the unit is undone, and runs again when they have arrived.

use std::borrow::Cow;
use std::sync::Arc;

use marline_documents::json::answer::Answer;
use marline_indexes::search::catalog::{Growth, Revision, logged};
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::limits::ROWS_MAX;
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::{Next, Surroundings, Views};
use marline_indexes::search::results::Outcome;

use super::indexes::INTERRUPTED;
use super::messages::{LockedKeys, Part, Question};
use super::{jobs, parts};
use crate::command::codec::{Encoded, Trailing};
use crate::command::loan::{Claim, Extent};
use crate::command::ranges::MAIN;
use crate::exec::sizes::Limits;
use crate::exec::{missing, once};
use crate::node::Node;
use crate::node::context::{self, Context};
use crate::reactor::net::Net;
use crate::store::cold::detached::blocking;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

/// The default time of such a query, for which all other clients wait.
const TIMEOUT_MS: u64 = 5_000;

/// The error in a run that is undone, and so reaches no client.
pub(super) const UNDONE: Error = Error(Cow::Borrowed(missing::UNDONE));

/// The result of a query.
pub(super) fn query(
    ctx: &mut Context<'_, '_, '_>,
    args: Args<'_>,
    format: ReplyFormat,
) -> Result<Outcome> {
    let (since, is_resp3) = (ctx.net.clock(), format != ReplyFormat::Resp2);
    let keyspace = &ctx.node.engine.keyspace;
    keyspace.begin_borrowing_command(ctx.in_script, false);
    let at_ms = keyspace
        .borrowed()
        .map_or(ctx.node.engine.at_ms(), |_| ctx.node.searches.locked.at_ms);
    let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
    let (definition, views) = ctx
        .net
        .keep_alive_during(|| blocking(|| interpreter.latest_views(args.at(1), at_ms)))?;
    let lent = interpreter.lent_documents(&definition, at_ms);
    let dictionaries = interpreter.catalog().dictionaries().clone();
    // The rows expire as for the unit's other commands. Statistics must not, or each run would ask new questions.
    let present = Views {
        at_ms: ctx.node.engine.at_ms(),
        ..views.clone()
    };
    let surroundings = Surroundings {
        dictionaries,
        notes_keys: false,
    };
    jobs::with_request(&definition, (args, is_resp3), &Manner::Eager, |request| {
        let request = request.within(&surroundings);
        let timeout_ms = request.timeout_ms(TIMEOUT_MS);
        let deadline = since + timeout_ms * 1_000_000;
        let Some((db, borrowed)) = lent else {
            return jobs::at_once(ctx, deadline, |it| request.run(present, it));
        };
        let keys = LockedKeys {
            attempt: ctx.node.searches.locked.attempt.unwrap_or_default(),
            at_ms,
            commands: definition.all_commands().collect(),
            borrowed,
        };
        let mut question = Question {
            args: OwnedArgs::copy(args),
            is_resp3,
            text: Vec::new().into(),
            timeout_ms: timeout_ms.min(TIMEOUT_MS),
            bytes_max: 0,
            // The keys of one round may have expired in the next.
            manner: Trailing(None),
        };
        let mut rounds = Vec::<Vec<_>>::new();
        loop {
            let mut answers = poll(ctx, db, &keys, &question)?;
            let next = jobs::at_once(ctx, deadline, |allowance| {
                answers.push(request.answer(views.clone(), &question.text, allowance)?);
                rounds.push(answers);
                if let next @ Next::Ask(_) = request.combine(&rounds, allowance)? {
                    return Ok(next);
                }
                let own = rounds
                    .iter_mut()
                    .flatten()
                    .next_back()
                    .expect("it was added");
                *own = request.answer(present.clone(), &question.text, allowance)?;
                request.combine(&rounds, allowance)
            });
            match next? {
                Next::Ask(text) => question.text = text.into(),
                Next::Done(outcome) => return Ok(outcome),
            }
        }
    })
}

/// The answers of the lenders about one of their databases. The first call requests them.
fn poll(
    ctx: &mut Context<'_, '_, '_>,
    db: u8,
    keys: &LockedKeys,
    question: &Question,
) -> Result<Vec<Vec<u8>>> {
    let node = &mut *ctx.node;
    if node
        .engine
        .keyspace
        .borrowed()
        .is_some_and(|it| it.missed().lacks_keys())
    {
        return Err(UNDONE);
    }
    let name = [db.encode(), keys.encode(), question.encode()].concat();
    let token = match node.searches.locked.polls.get(&name) {
        Some(&token) => token,
        None => send(node, ctx.net, db, keys, question)?,
    };
    node.searches.locked.polls.insert(name, token);
    if let Some(poll) = node
        .cluster
        .poll(token)
        .filter(|it| it.is_complete() && it.is_executed())
    {
        return parts::answers(&poll.replies)?.ok_or(Error(super::views::MOVED.into()));
    }
    node.engine
        .keyspace
        .borrowed()
        .expect("the unit borrows")
        .missed()
        .lacks_parts = true;
    Err(UNDONE)
}

/// Begins a poll, in which each lender gets only its own borrowed keys.
fn send(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    db: u8,
    keys: &LockedKeys,
    question: &Question,
) -> Result<u64> {
    let parties = node.engine.owners().shards().into();
    let definition_bytes = keys.commands.iter().map(OwnedArgs::bytes).sum::<usize>();
    parts::check_length(&node.memory, definition_bytes + question.bytes(), parties)?;
    let question = Question {
        bytes_max: parts::answer_bytes_max(&node.memory, parties),
        ..question.clone()
    };
    let lenders = node.engine.owners().lenders(Claim {
        keys: keys.borrowed.clone(),
        extent: Extent::Shard,
    });
    let all = lenders.into_iter().map(|(lender, claim)| {
        let keys = LockedKeys {
            commands: keys.commands.clone(),
            borrowed: claim.keys,
            ..*keys
        };
        (lender, Part::Locked(keys, question.clone()))
    });
    Ok(parts::send(&mut node.cluster, net, db, all))
}

/// Whether an attempt of the present request has begun to purge another index than this one.
pub(super) fn has_begun_another(ctx: &Context<'_, '_, '_>, definition: &Definition) -> bool {
    once::note(ctx, MAIN)
        .is_some_and(|it| it.args().at(0) != definition.fingerprint().to_le_bytes())
}

/// FT.CREATE, FT.DROPINDEX and the like. It replies, unless it fails.
pub(super) fn define(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Result<()> {
    if let Some(text) = Limits::of(ctx.node).catalog_error(Growth::of(args)) {
        return Err(Error(text.into()));
    }
    let revision = ctx.interpreter().0.catalog().admit(args)?;
    let mut deleted = Vec::new();
    if let Revision::Dictionaries(checked, changed) = revision {
        drop(checked);
        if changed > 0 {
            ctx.interpreter().0.change_dictionary(args);
        }
        ctx.reply.int(changed as i64);
        return Ok(());
    }
    if let Revision::Drop(definition, true) = revision {
        // The name may have got another index while the request waited for its locks.
        let purged = ctx.progress.as_ref().and_then(|it| it.dropping.as_ref());
        if purged
            .is_some_and(|it| it.has_begun && it.definition.as_ptr() != Arc::as_ptr(&definition))
            || has_begun_another(ctx, &definition)
        {
            return Err(Error(INTERRUPTED.into()));
        }
        let most = ROWS_MAX.to_string();
        let words = [
            &b"FT.SEARCH"[..],
            &definition.name,
            b"*",
            b"NOCONTENT",
            b"LIMIT",
            b"0",
            most.as_bytes(),
        ];
        // Outside of transactions and scripts, the purge has deleted the documents for which this would fail.
        let outcome = query(ctx, OwnedArgs::from_iter(words).args(), ReplyFormat::Resp2);
        let Outcome::Complete(Answer::Array(found)) =
            outcome.map_err(Error::without_partial_advice)?
        else {
            unreachable!("FT.SEARCH replies with an array");
        };
        let count = found.len() as i64 - 1;
        for item in found {
            match item {
                Answer::Bulk(key) => deleted.push(key),
                Answer::Integer(total) if total == count => {}
                _ => return Err(Error(
                    format!(
                        "SEARCH_LIMIT_OVER A transaction or script deletes at most {most} documents"
                    )
                    .into(),
                )),
            }
        }
    }
    let command = logged(args);
    // Replicas must accept the logged form too, which may be longer.
    if command.args().iter().ne(args.iter()) {
        ctx.interpreter().0.catalog().check(command.args())?;
    }
    let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
    ctx.net
        .keep_alive_during(|| interpreter.define_index(command.args(), &deleted));
    ctx.reply.ok();
    Ok(())
}
