//! What all forms of BACKUP share: their errors, and the files in `backups/`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::{DIRECTORY, Disk};
use crate::node::Node;
use crate::node::clients::message::TaskResult;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;

/// Time between two checks whether the connection that fetches a backup has ended.
const FETCH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const USAGE: &str = "ERR usage: BACKUP name [shard ...] | name AT shard index ... | LIST [FLUSHES] | \
    READ name offset count | REMOVE name | STORED AGE seconds";
pub(super) const NO_SHARD: &str = "ERR there is no such shard";
pub(super) const NOT_FOUND: &str = "ERR there is no such backup";
pub(super) const EXISTS: &str = "ERR a backup with this name exists";

/// The size of a backup in bytes, if it exists.
pub(super) fn find(disk: &dyn Disk, name: &str) -> io::Result<Option<u64>> {
    let files = disk.list()?;
    let file = files.iter().find(|file| file.name == name);
    Ok(file.map(|file| file.bytes))
}

/// BACKUP REMOVE.
pub(super) fn remove(disk: &dyn Disk, name: &str) -> io::Result<TaskResult> {
    if find(disk, name)?.is_none() {
        return Ok(TaskResult::Error(NOT_FOUND.to_owned()));
    }
    disk.remove(name)?;
    disk.sync(DIRECTORY)?;
    Ok(TaskResult::Ok)
}

/// Removes a backup once it is finished and the connection has ended, unless the client has done so.
pub(super) fn remove_after_connection(cx: &mut Cx<'_, Node>, name: String, conn: ConnId) {
    let is_pending = cx.app.waiting.backups.iter().any(|(it, _)| *it == name);
    if is_pending || cx.app.clients.get(conn).is_some() {
        let check = move |cx: &mut Cx<'_, Node>| remove_after_connection(cx, name, conn);
        cx.net.call_later(FETCH_CHECK_INTERVAL, check);
    } else if let Some(files) = cx.app.engine.snapshots.files() {
        let (disk, file) = (Arc::clone(&files.backups), name.clone());
        let job = move || remove(&*disk, &file);
        cx.net.defer_to_thread(job, move |_, result| match result {
            Ok(TaskResult::Ok) => log::info!("backup {name}: removed, because its client has left"),
            Ok(_) => {}
            Err(error) => log::warn!("backup {name}: cannot remove it: {error}"),
        });
    }
}
