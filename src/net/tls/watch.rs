//! Notices renewed certificates.
//!
//! The contents of the files are compared, so it does not matter whether they are rewritten or a symbolic link is
//! replaced. A change counts when it has lasted for one interval, because a certificate and its key change one after
//! the other.

use std::path::PathBuf;
use std::time::Duration;

use ring::digest::{SHA256, digest};

/// Time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(1);
/// Looks after which files that could not be loaded are tried again: their mode may be wrong, or the clock.
const RETRY_LOOKS: u32 = 15;

/// The hashes of the contents of files. One that cannot be read has none.
#[derive(Debug)]
pub struct Watch {
    known: Vec<Option<Vec<u8>>>,
}

impl Watch {
    /// Notes the present contents. Call it before the files are loaded, so that no change is missed.
    pub fn new(paths: &[PathBuf]) -> Watch {
        Watch {
            known: hashes(paths),
        }
    }

    /// Calls `reload` in a thread of its own after each change of the files that `paths` names, until it returns
    /// true.
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread only waits for changes of files"
    )]
    pub fn start(
        self,
        paths: impl Fn() -> Vec<PathBuf> + Send + 'static,
        mut reload: impl FnMut() -> bool + Send + 'static,
    ) {
        let mut known = self.known;
        if known.is_empty() {
            return;
        }
        std::thread::spawn(move || {
            let (mut last, mut looks) = (known.clone(), 0);
            loop {
                std::thread::sleep(INTERVAL);
                let present = hashes(&paths());
                looks = if present == last {
                    (looks + 1) % RETRY_LOOKS
                } else {
                    0
                };
                if looks == 1 && present != known && reload() {
                    known.clone_from(&present);
                }
                last = present;
            }
        });
    }
}

/// A pipe can be read only once, so it is not watched.
fn hashes(paths: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    let read = |path: &PathBuf| path.is_file().then(|| std::fs::read(path).ok())?;
    let hash = |bytes: Vec<u8>| digest(&SHA256, &bytes).as_ref().to_vec();
    paths.iter().map(|path| read(path).map(hash)).collect()
}
