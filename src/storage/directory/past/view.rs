//! A data directory with its [history] under the original names, as of one moment, while its node may go on.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::compact::CollectMap;
use crate::directory::files::{self, Kind};
use crate::disk::wal::segment_number;
use crate::disk::{Damage, Disk, FileInfo, ReadOnly, history};

/// Files by their original names.
type Names = BTreeMap<String, FileInfo>;

/// All snapshots and value files, and the segments since the last gap.
pub(super) struct View {
    disk: Arc<dyn Disk>,
    listed: Mutex<Vec<FileInfo>>,
    /// Where each file was last found: the node moves them to the history.
    names: Mutex<Names>,
    /// Name and contents of the newest segment, to which the node appends.
    newest: (String, Vec<u8>),
}

fn names(disk: &dyn Disk) -> io::Result<Names> {
    let original = |file: &FileInfo| {
        history::parse(&file.name)
            .map_or(&*file.name, |it| it.1)
            .to_owned()
    };
    // One listing may miss a file that is renamed meanwhile. The current files follow the history, and so replace it.
    let listed = disk.list()?.into_iter().chain(disk.list()?);
    Ok(listed.map(|file| (original(&file), file)).collect_map())
}

impl View {
    pub(super) fn open(disk: &Arc<dyn Disk>) -> io::Result<View> {
        let (names, mut listed) = (names(&**disk)?, Vec::new());
        let (mut newest, mut first) = ((String::new(), Vec::new()), None);
        for (name, file) in names.iter().rev() {
            match segment_number(name) {
                // A gap before a current segment is damage, which the replay reports.
                Some(number) if *name == file.name || first == number.checked_add(1) => {
                    if first.replace(number).is_none() {
                        newest = (name.clone(), vec![0; file.bytes as usize]);
                        disk.read(name, 0, &mut newest.1)?;
                    }
                }
                None if matches!(
                    files::kind(name),
                    Kind::Snapshot(..) | Kind::Values | Kind::Map
                ) => {}
                _ => continue,
            }
            listed.push(FileInfo {
                name: name.clone(),
                bytes: file.bytes,
            });
        }
        listed.reverse();
        Ok(View {
            disk: Arc::clone(disk),
            listed: Mutex::new(listed),
            names: Mutex::new(names),
            newest,
        })
    }

    fn name_on_disk(&self, name: &str) -> String {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.get(name).map_or(name, |file| &file.name).to_owned()
    }

    /// Leaves out the files that the node has removed. Returns false if there are none.
    pub(super) fn forget_removed(&self) -> bool {
        let Ok(names) = names(&*self.disk) else {
            return false;
        };
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        let count = listed.len();
        listed.retain(|file| file.name == self.newest.0 || names.contains_key(&file.name));
        listed.len() < count
    }

    /// The same damage, with the name that its file has on the disk.
    pub(super) fn locate(&self, damage: Damage) -> Damage {
        Damage {
            file: self.name_on_disk(&damage.file),
            ..damage
        }
    }
}

impl ReadOnly for View {
    fn files(&self) -> io::Result<Vec<FileInfo>> {
        let listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(listed.clone())
    }

    fn read_at(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        if name == self.newest.0 {
            let mut rest = self.newest.1.get(offset as usize..).unwrap_or_default();
            return io::Read::read(&mut rest, into);
        }
        match self.disk.read(&self.name_on_disk(name), offset, into) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                *self.names.lock().unwrap_or_else(PoisonError::into_inner) = names(&*self.disk)?;
                self.disk.read(&self.name_on_disk(name), offset, into)
            }
            read => read,
        }
    }
}
