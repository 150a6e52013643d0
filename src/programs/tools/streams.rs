//! `-` in place of a file: standard input or output. Tools verify data before they use or deliver them, so a stream
//! passes through a file in `TMPDIR`. That file has no name, and ends with the process.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{OFlags, Stat, fcntl_getfl, fstat, stat};

use crate::disk::{Disk, FileInfo, ReadOnly, real};

use super::failure::Failure;
use super::files::{Temporary, directory_of, remove_abandoned};
use super::output::{print_error_line, print_report};

/// Whether a path stands for standard input or output.
pub(super) fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Whether a path stands for standard output, and that is `/dev/null`.
pub(super) fn is_discarded(path: &Path) -> bool {
    let is_null =
        |(out, null): (Stat, Stat)| (out.st_dev, out.st_ino) == (null.st_dev, null.st_ino);
    is_standard(path)
        && fstat(io::stdout())
            .ok()
            .zip(stat("/dev/null").ok())
            .is_some_and(is_null)
}

fn unnamed_file() -> io::Result<File> {
    Temporary::beside(&std::env::temp_dir().join("marline")).create(0o600)
}

fn temporary_error(error: &io::Error) -> String {
    let directory = std::env::temp_dir();
    format!(
        "cannot write a temporary file in {}: {error}; TMPDIR selects another directory",
        directory.display()
    )
}

/// A file that can be read several times.
#[derive(Debug, Clone)]
pub(super) struct Input {
    file: Arc<File>,
    /// Its name in messages.
    pub(super) name: String,
}

impl Input {
    /// Opens a file. Standard input or a pipe is read to its end.
    pub(super) fn open(path: &Path) -> Result<Input, String> {
        if is_standard(path) {
            return match io::stdin().is_terminal() {
                true => Err(
                    "stdin is a terminal: pipe the data into this command, or name a file"
                        .to_owned(),
                ),
                false => Input::copy_of(&mut io::stdin().lock(), "stdin".to_owned()),
            };
        }
        let name = path.display().to_string();
        let mut file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
        match file.rewind() {
            Ok(()) => Ok(Input {
                file: Arc::new(file),
                name,
            }),
            Err(_) => Input::copy_of(&mut file, name),
        }
    }

    fn copy_of(stream: &mut dyn Read, name: String) -> Result<Input, String> {
        let copied = unnamed_file().and_then(|mut file| io::copy(stream, &mut file).map(|_| file));
        let file =
            Arc::new(copied.map_err(|error| format!("{name}: {}", temporary_error(&error)))?);
        Ok(Input { file, name })
    }

    /// The file, at its beginning.
    pub(super) fn rewound(&self) -> io::Result<&File> {
        (&*self.file).rewind().map(|()| &*self.file)
    }

    /// Its length.
    pub(super) fn bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |it| it.len())
    }

    /// A directory with this one file.
    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }
}

impl ReadOnly for Input {
    fn files(&self) -> io::Result<Vec<FileInfo>> {
        Ok(vec![FileInfo {
            name: self.name.clone(),
            bytes: self.bytes(),
        }])
    }

    fn read_at(&self, _: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        real::read_at(&self.file, offset, into)
    }
}

/// A new file, or standard output. Nothing arrives there before [`finish`](Self::finish).
pub(super) struct Output<'p> {
    pub(super) path: &'p Path,
    /// The name of the incomplete file; `None` for standard output.
    temporary: Option<Temporary>,
    /// The data so far.
    pub(super) written: Input,
}

impl<'p> Output<'p> {
    /// Begins a file that must not exist.
    pub(super) fn begin(path: &'p Path) -> Result<Output<'p>, Failure> {
        let (file, temporary, name) = if is_standard(path) {
            if io::stdout().is_terminal() {
                return Err(Failure::error(
                    "stdout is a terminal: pipe this command into another one, or name a file",
                ));
            }
            // The runtime of Rust replaces a closed stdout by this device, and opens it for reading too.
            if is_discarded(path)
                && fcntl_getfl(io::stdout()).is_ok_and(|it| it.contains(OFlags::RDWR))
            {
                return Err(Failure::error(
                    "stdout is closed or discards the data: pipe this command into another one, or name a file",
                ));
            }
            (unnamed_file(), None, "stdout".to_owned())
        } else {
            require_absent(path)?;
            remove_abandoned(directory_of(path));
            let temporary = Temporary::beside(path);
            (
                temporary.create(0o600),
                Some(temporary),
                path.display().to_string(),
            )
        };
        let file = Arc::new(file.map_err(|error| write_error(path, &error))?);
        Ok(Output {
            path,
            temporary,
            written: Input { file, name },
        })
    }

    /// Begins a file in `TMPDIR` that is only read again, with its name in messages.
    pub(super) fn temporary(name: &str) -> Result<Output<'static>, Failure> {
        let file = unnamed_file().map_err(|error| Failure::error(temporary_error(&error)))?;
        let (file, name) = (Arc::new(file), name.to_owned());
        Ok(Output {
            path: Path::new("-"),
            temporary: None,
            written: Input { file, name },
        })
    }

    /// Appends bytes.
    pub(super) fn write(&self, bytes: &[u8]) -> Result<(), Failure> {
        (&*self.written.file)
            .write_all(bytes)
            .map_err(|error| write_error(self.path, &error))
    }

    /// Makes the file durable under its name, or copies it to standard output.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let failed = |error| write_error(self.path, &error);
        let mut file = self.written.rewound().map_err(failed)?;
        let Some(temporary) = &self.temporary else {
            let mut stdout = io::stdout().lock();
            let copied = io::copy(&mut file, &mut stdout).and_then(|_| stdout.flush());
            return copied
                .map_err(|error| Failure::error(format!("cannot write to stdout: {error}")));
        };
        file.sync_all().map_err(failed)?;
        // Another process may have created the file in the meantime.
        require_absent(self.path)?;
        temporary.publish(self.path).map_err(failed)
    }
}

fn write_error(path: &Path, error: &io::Error) -> Failure {
    Failure::error(match is_standard(path) {
        true => temporary_error(error),
        false if error.kind() == io::ErrorKind::NotFound => {
            format!("cannot write {}: no such directory", path.display())
        }
        false => format!("cannot write {}: {error}", path.display()),
    })
}

/// Prints the summary of a tool that has written to `path`: to stderr, if stdout has the data.
pub(super) fn print_summary(path: &Path, text: &str) {
    match is_standard(path) {
        true => print_error_line(text.trim_end().as_bytes()),
        false => print_report(text),
    }
}

/// Fails if the file exists.
fn require_absent(path: &Path) -> Result<(), Failure> {
    match path.symlink_metadata() {
        Err(_) => Ok(()),
        Ok(_) => Err(Failure::error(format!(
            "{} already exists; choose another name",
            path.display()
        ))),
    }
}
