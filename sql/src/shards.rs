//! Reading shards from the node beside this process, so that all tables of a query see a shard at one moment.
//!
//! ```text
//!   node ─▶ snapshot of a shard ─▶ columns ─▶ chunks, in memory or on disk ─▶ the scans of the query
//! ```
//!
//! No other query can read the shard meanwhile. So the node never waits for this one: chunks have no limit. If a
//! query has several scans, the first that runs requests the columns of all, which are kept until the query ends.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Weak};
use std::time::Duration;

use datafusion::common::{Result, exec_datafusion_err, exec_err, internal_datafusion_err};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use crate::node::Connection;
use crate::temporary::{BLOCK_BYTES, TemporaryFile};

/// Bytes of chunks that all queries keep in memory; more are written to disk.
const MEMORY_BYTES: usize = 32 << 20;
/// Time between two attempts to read a shard that has no leader or is being saved.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Attempts until the query is planned again, for another leader: a second.
const LEADER_ATTEMPTS: usize = 20;
/// Time for which an engine expects further tasks of a query after the last one has ended.
const TASKS_TIME: Duration = Duration::from_secs(10);

static IN_MEMORY: AtomicUsize = AtomicUsize::new(0);

/// The socket of the node beside this process, and a directory for files.
#[derive(Debug, Clone)]
pub struct Local(pub PathBuf, pub PathBuf);

/// Columns as the node has sent them.
#[derive(Debug)]
pub enum Chunk {
    Memory(Vec<u8>),
    /// With offset and length.
    Disk(TemporaryFile, u64, usize),
}

impl Chunk {
    /// Calls `decode` with the bytes.
    ///
    /// # Errors
    /// The disk's, and those of `decode`.
    pub fn read<T>(&self, decode: impl FnOnce(&[u8]) -> Result<T>) -> Result<T> {
        match self {
            Chunk::Memory(bytes) => decode(bytes),
            Chunk::Disk(file, at, len) => {
                let mut bytes = vec![0; *len];
                let mut reader = file.clone();
                reader.seek(SeekFrom::Start(*at))?;
                reader.read_exact(&mut bytes)?;
                decode(&bytes)
            }
        }
    }

    /// `file`: where the previous chunks are that have exceeded the memory.
    fn new(bytes: Vec<u8>, file: &mut TemporaryFile) -> io::Result<Chunk> {
        if IN_MEMORY.load(Ordering::Relaxed) < MEMORY_BYTES {
            IN_MEMORY.fetch_add(bytes.len(), Ordering::Relaxed);
            return Ok(Chunk::Memory(bytes));
        }
        let at = file.size();
        file.write_all(&bytes)?;
        Ok(Chunk::Disk(file.clone(), at, bytes.len()))
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Chunk::Memory(bytes) = self {
            IN_MEMORY.fetch_sub(bytes.len(), Ordering::Relaxed);
        }
    }
}

/// The chunks of a shard so far, each with the index of its part, and how the scan has ended.
#[derive(Debug, Default)]
struct Recording {
    chunks: Vec<(usize, Arc<Chunk>)>,
    end: Option<Result<(), String>>,
}

/// The scans of one attempt to run a query.
#[derive(Debug)]
pub struct Scans {
    pub id: u64,
    /// Whether they begin before the query runs: as [shares](crate::shares) of the only shard, or in a [cut](crate::cut).
    pub is_shared: bool,
    /// Table, columns and keys of each scan, in the form of the node.
    parts: Mutex<Vec<Json>>,
    shards: Mutex<HashMap<u64, Replay>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with this lock")
}

impl Scans {
    /// No scans yet.
    pub fn new(is_shared: bool) -> Arc<Scans> {
        Scans::with(RandomState::new().hash_one(0), is_shared, Vec::new())
    }

    fn with(id: u64, is_shared: bool, parts: Vec<Json>) -> Arc<Scans> {
        Arc::new(Scans {
            id,
            is_shared,
            parts: Mutex::new(parts),
            shards: Mutex::default(),
        })
    }

    /// Adds a scan while the query is planned.
    pub fn add(&self, part: Json) {
        lock(&self.parts).push(part);
    }

    /// The distinct scans, in an order that all engines agree on.
    pub fn parts(&self) -> Vec<Json> {
        let mut parts = lock(&self.parts).clone();
        parts.sort_by_key(Json::to_string);
        parts.dedup();
        parts
    }

    /// The description for another engine.
    pub fn to_json(&self) -> Json {
        json!([self.id, *lock(&self.parts), self.is_shared])
    }

    /// The scans that all tasks of a query share on this engine.
    pub fn of_json(json: &Json) -> Arc<Scans> {
        static KNOWN: LazyLock<Mutex<HashMap<u64, Weak<Scans>>>> = LazyLock::new(Mutex::default);
        if let (Some(id), Some(true)) = (json[0].as_u64(), json[2].as_bool()) {
            return Scans::with(id, true, Vec::new());
        }
        let (Some(id), Some(parts @ [_, _, ..])) =
            (json[0].as_u64(), json[1].as_array().map(Vec::as_slice))
        else {
            return Scans::new(false);
        };
        let mut known = lock(&KNOWN);
        known.retain(|_, it| it.strong_count() > 0);
        known.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let scans = Scans::with(id, false, parts.to_vec());
            known.insert(id, Arc::downgrade(&scans));
            let kept = Arc::clone(&scans);
            tokio::spawn(async move {
                let mut is_used = true;
                while is_used {
                    is_used = Arc::strong_count(&kept) > 1;
                    tokio::time::sleep(TASKS_TIME).await;
                }
            });
            scans
        })
    }

    /// Sends the chunks of one of the scans to `out`. `request`: the shard, its database and the readers.
    ///
    /// # Errors
    /// The node does not lead the shard, or has ended.
    pub async fn read(
        &self,
        local: &Local,
        mut request: Json,
        part: &Json,
        out: &UnboundedSender<Arc<Chunk>>,
    ) -> Result<()> {
        if lock(&self.parts).len() <= 1 {
            request
                .as_object_mut()
                .into_iter()
                .for_each(|it| it.extend(part.as_object().cloned().unwrap_or_default()));
            let node = begin(local, &request).await?;
            return fetch(node, local, &request, |_, chunk| out.send(chunk).is_ok()).await;
        }
        request["parts"] = self.parts().into();
        let shard = request["shard"].as_u64().unwrap_or_default();
        let replay = lock(&self.shards)
            .entry(shard)
            .or_insert_with(|| Replay::start(local.clone(), request, None))
            .clone();
        replay.send(part, out).await
    }
}

/// A scan whose chunks are kept. It ends early only if all copies are dropped.
#[derive(Debug, Clone)]
pub struct Replay {
    parts: Vec<Json>,
    recording: watch::Receiver<Recording>,
}

impl Replay {
    /// Records the parts of a request. `begun`: the connection on which the node has begun the scan already.
    pub fn start(local: Local, request: Json, begun: Option<Connection>) -> Replay {
        let (sender, recording) = watch::channel(Recording::default());
        let parts = request["parts"].as_array().cloned().unwrap_or_default();
        tokio::spawn(async move {
            let add = |part, chunk| {
                sender.send_modify(|it| it.chunks.push((part, chunk)));
                true
            };
            let scan = async {
                let node = match begun {
                    Some(node) => node,
                    None => begin(&local, &request).await?,
                };
                fetch(node, &local, &request, add).await
            };
            tokio::select! {
                end = scan => {
                    let end = end.map_err(|cause| cause.message().into_owned());
                    sender.send_modify(|it| it.end = Some(end));
                }
                () = sender.closed() => {}
            }
        });
        Replay { parts, recording }
    }

    /// Whether both have the same recording.
    pub fn is(&self, other: &Replay) -> bool {
        self.recording.same_channel(&other.recording)
    }

    /// Sends the chunks of one part to `out`.
    ///
    /// # Errors
    /// The scan has failed.
    pub async fn send(mut self, part: &Json, out: &UnboundedSender<Arc<Chunk>>) -> Result<()> {
        let own = self.parts.iter().position(|it| it == part);
        let own = own.ok_or_else(|| internal_datafusion_err!("an unknown scan of keys"))?;
        for next in 0.. {
            let state = self
                .recording
                .wait_for(|it| it.chunks.len() > next || it.end.is_some())
                .await;
            let state =
                state.map_err(|_| exec_datafusion_err!("the scan of a shard has failed"))?;
            match (state.chunks.get(next), &state.end) {
                (_, Some(Err(cause))) => return exec_err!("{cause}"),
                (Some((part, chunk)), _) if *part != own || out.send(Arc::clone(chunk)).is_ok() => {
                }
                _ => break,
            }
        }
        Ok(())
    }
}

/// Begins to read a shard that the node leads.
async fn begin(local: &Local, request: &Json) -> Result<Connection> {
    let (mut node, text, shard) = (
        Connection::open(&local.0).await?,
        request.to_string(),
        &request["shard"],
    );
    let mut attempts = 0;
    while let Err(text) = node
        .call(&[b"REPL", b"SQL", b"SCAN", text.as_bytes()])
        .await?
    {
        // While another query reads the shard, there is no limit.
        attempts += usize::from(!text.starts_with("TRYAGAIN a snapshot"));
        if !text.starts_with("TRYAGAIN") || attempts > LEADER_ATTEMPTS {
            return exec_err!("shard {shard}: {text}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(node)
}

/// Reads the rest of a scan. `add` gets the index of a part and a chunk of it, and returns whether to continue.
async fn fetch(
    mut node: Connection,
    local: &Local,
    request: &Json,
    mut add: impl FnMut(usize, Arc<Chunk>) -> bool,
) -> Result<()> {
    let mut file = TemporaryFile::new(&local.1, BLOCK_BYTES);
    let shard = &request["shard"];
    loop {
        let columns = node.call(&[b"REPL", b"SQL", b"FETCH"]).await?;
        let columns = columns.map_err(|text| exec_datafusion_err!("shard {shard}: {text}"))?;
        let (part, columns) = match columns.split_first_chunk() {
            None => return Ok(()),
            Some((part, rest)) if request["parts"].is_array() => {
                (u32::from_le_bytes(*part), rest.to_vec())
            }
            Some(_) => (0, columns),
        };
        if !add(part as usize, Arc::new(Chunk::new(columns, &mut file)?)) {
            return Ok(());
        }
    }
}
