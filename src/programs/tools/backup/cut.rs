//! Lets the backups of all leaders begin within one cut.

use std::thread;
use std::time::{Duration, Instant};

use crate::tools::connection::{Connection, Reply};
use crate::tools::failure::ConnectionError;

/// Time between two checks whether the nodes have finished their other snapshots.
const IDLE_PAUSE: Duration = Duration::from_millis(200);
/// Time between two checks whether a backup has begun, and the time that it has for that: clients wait meanwhile.
const BEGUN_PAUSE: Duration = Duration::from_millis(1);
const BEGUN_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends `BACKUP CUT` with these words to all nodes at once, and returns the texts of their replies.
pub(in crate::tools) fn ask(
    nodes: &mut [Connection],
    words: &[&str],
) -> Result<Vec<String>, ConnectionError> {
    let args = [&["BACKUP", "CUT"], words].concat();
    nodes
        .iter_mut()
        .try_for_each(|node| node.send(&args).map(drop))?;
    let text = |node: &mut Connection| match node.receive()?.checked("BACKUP CUT")? {
        Reply::Value(ref value) if let Some(text) = value.text() => Ok(text.to_owned()),
        _ => Err(ConnectionError::Unexpected(
            "BACKUP CUT",
            "not a string".to_owned(),
        )),
    };
    nodes.iter_mut().map(text).collect()
}

fn are_all(nodes: &mut [Connection], name: &str, state: &str) -> Result<bool, ConnectionError> {
    Ok(ask(nodes, &["STATE", name])?.iter().all(|it| it == state))
}

/// Calls `send`, which requests the backup `name` from each of the leaders, on other connections than these.
/// `timeout` limits the wait for their other snapshots.
///
/// # Errors
/// The backups may show different moments.
pub(super) fn take(
    leaders: &mut [Connection],
    name: &str,
    timeout: Option<Duration>,
    send: impl FnOnce() -> Result<(), ConnectionError>,
) -> Result<(), ConnectionError> {
    let since = Instant::now();
    let token = loop {
        if are_all(leaders, name, "idle")? {
            let token = ask(&mut leaders[..1], &["BEGIN"])?.concat();
            // The cut before this one may have begun snapshots.
            if are_all(leaders, name, "idle")? {
                break token;
            }
            ask(&mut leaders[..1], &["END", &token])?;
        }
        if timeout.is_some_and(|it| since.elapsed() > it) {
            let text = b"ERR a leader has not ended its snapshot within --timeout";
            return Err(ConnectionError::Rejected("BACKUP", text.to_vec()));
        }
        thread::sleep(IDLE_PAUSE);
    };
    let begun = send().and_then(|()| await_beginning(leaders, name));
    let ended = ask(&mut leaders[..1], &["END", &token]);
    begun.and(ended.map(drop))
}

fn await_beginning(leaders: &mut [Connection], name: &str) -> Result<(), ConnectionError> {
    let sent = Instant::now();
    while !are_all(leaders, name, "begun")? {
        if sent.elapsed() > BEGUN_TIMEOUT {
            let text = b"TRYAGAIN a leader has not begun its backup in time";
            return Err(ConnectionError::Rejected("BACKUP", text.to_vec()));
        }
        thread::sleep(BEGUN_PAUSE.max(sent.elapsed() / 4));
    }
    Ok(())
}
