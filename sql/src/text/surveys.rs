//! Examines files beside the threads of the queries, and remembers the results until the files change.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use marline_reader::options::{Format, Options};
use marline_reader::survey::{self, Survey};

use super::stored;
use crate::files::InputFile;

/// Profiles in the cache, some hundred bytes each.
const CACHED_MAX: usize = 50_000;

/// Surveys, and the number of their profiles.
type Cache = (HashMap<(InputFile, Options), Arc<Survey>>, usize);

fn cache() -> MutexGuard<'static, Cache> {
    static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);
    CACHE.lock().expect("no thread panics with this lock")
}

/// Examines at least `rows` rows of a file, unless an earlier query has done that.
///
/// # Errors
/// The file cannot be read, or one of these rows is malformed.
pub async fn survey(
    file: &InputFile,
    format: Format,
    options: &Options,
    rows: u64,
) -> io::Result<Arc<Survey>> {
    let key = (
        file.clone(),
        Options {
            format: Some(format),
            ..options.clone()
        },
    );
    let known = cache().0.get(&key).cloned();
    if let Some(known) = known.filter(|it| it.is_complete || it.rows >= rows) {
        return Ok(known);
    }
    // A cancelled query drops `waiting`.
    let waiting = Arc::new(());
    let (file, options, query) = (
        stored::open(file)?,
        options.clone(),
        Arc::downgrade(&waiting),
    );
    let examine =
        move || survey::survey(&file, format, &options, rows, &|| query.strong_count() == 0);
    let found = Arc::new(tokio::task::spawn_blocking(examine).await??);
    let mut cache = cache();
    cache.1 += found.profile.size();
    if cache.1 > CACHED_MAX {
        *cache = Cache::default();
    }
    cache.0.insert(key, Arc::clone(&found));
    Ok(found)
}
