//! KEY ROTATE and KEY STATUS: the keys that encrypt the data at rest.
//!
//! A rotation creates a key, encrypts everything new with it, and saves all shards, so that files with older keys are
//! removed: old snapshots at once, old log segments as the snapshots replace them, backups when an operator removes
//! them. A key that encrypts no file may be deleted from the keyring file by hand.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::directory::files::{Files, Keys};
use crate::disk::encryption::Keyring;
use crate::disk::header::{HEADER_BYTES, Header, Kind};
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::{Damage, Disk};
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::wire::request::Args;

const NOT_ENCRYPTED: &str =
    "ERR the data are not encrypted; start the node with --encryption-keys FILE";

/// KEY ROTATE: returns the id of the new key.
pub fn rotate(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let files = ctx.node.engine.snapshots.files();
    let encrypted = files.and_then(|files| Some((files.keys.clone()?, files.entropy)));
    let Some((keys, entropy)) = encrypted else {
        return ctx.error(NOT_ENCRYPTED);
    };
    let (conn, at_ms) = (ctx.conn, ctx.node.engine.unix_ms());
    let rotate = move || {
        let _lock = keys.disk.exclude_others()?;
        // The file is read again: another rotation may have finished since.
        let keyring = Keyring::open(&*keys.disk, &keys.name);
        let mut keyring = keyring.map_err(|damage| io::Error::other(damage.to_string()))?;
        let (active, secret) = keys.keyring.active();
        if keyring.secret(active) != Some(secret) {
            return Err(io::Error::other(format!(
                "it lacks key {active} of this node; put the right file back before the node restarts"
            )));
        }
        let id = keyring.rotate(&*keys.disk, &keys.name, at_ms, &mut entropy())?;
        Ok((id, Arc::new(keyring)))
    };
    ctx.net
        .defer_to_disk(rotate, move |cx, rotated: io::Result<_>| {
            let result = match rotated {
                Ok((id, keyring)) => {
                    let engine = &mut cx.app.engine;
                    engine.snapshots.set_keyring(keyring);
                    let key = engine.snapshots.files().and_then(Files::active_key);
                    engine.set_log_key(key);
                    engine.snapshots.queue_all(true);
                    cx.app.evictions.on_key_rotated();
                    log::info!("encrypting with key {id} from now on; all shards are saved again");
                    if cx.app.is_clustered() {
                        log::info!("KEY ROTATE concerns this node only; marline keys rotate rotates the keys of all members");
                    }
                    TaskResult::Bulk(id.to_string().into_bytes())
                }
                Err(error) => {
                    TaskResult::Error(format!("ERR cannot write the keyring file: {error}"))
                }
            };
            cx.net.post(conn, Message::Done(result));
        });
    Flow::Later(LateReply::WHEN_DONE)
}

/// KEY STATUS: each key with its time of creation and the number of files that it encrypts.
pub fn status(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let files = ctx.node.engine.snapshots.files().cloned();
    let encrypted = files.and_then(|files| Some((files.keys.clone()?, files)));
    let Some((keys, files)) = encrypted else {
        return ctx.error(NOT_ENCRYPTED);
    };
    ctx.run_task(move || count_files(&files, &keys))
}

fn count_files(files: &Files, keys: &Keys) -> io::Result<TaskResult> {
    let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
    for (disk, has_backups) in [(&files.disk, false), (&files.backups, true)] {
        // The keys of `backup-keys` have the same ids.
        let is_own = |name: &str| {
            SnapshotReader::open(Arc::clone(disk), name, &|id| files.secret(id)).is_ok()
        };
        for file in disk.list()? {
            if let Some(id) =
                key_of(&**disk, &file.name).filter(|_| !has_backups || is_own(&file.name))
            {
                *counts.entry(id).or_default() += 1;
            }
        }
    }
    let (active, _) = keys.keyring.active();
    let mut fields = Vec::new();
    for (id, created_ms) in keys.keyring.ids() {
        let state = if id == active { "active" } else { "old" };
        let files = counts.remove(&id).unwrap_or(0);
        let facts = vec![
            ("state", state.to_owned()),
            ("created_ms", created_ms.to_string()),
            ("files", files.to_string()),
        ];
        fields.push((id.to_string(), facts));
    }
    if let Some(plaintext) = counts.remove(&0) {
        let facts = vec![("files", plaintext.to_string())];
        fields.push(("unencrypted".to_owned(), facts));
    }
    Ok(TaskResult::Fields(fields))
}

/// The id of the key that encrypts a file, 0 for none; `None` if it is neither a log segment nor a snapshot.
fn key_of(disk: &dyn Disk, name: &str) -> Option<u32> {
    let mut bytes = [0; HEADER_BYTES];
    // The file may have been removed since it was listed.
    let len = disk.read(name, 0, &mut bytes).ok()?;
    let decode = |kind| -> Result<Header, Damage> { Header::decode(&bytes[..len], kind, name) };
    let header = decode(Kind::Segment).or_else(|_| decode(Kind::Snapshot));
    header.ok().map(|header| header.key_id)
}
