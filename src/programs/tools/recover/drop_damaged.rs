//! `marline recover --drop-damaged DIR`: removes the keys of a standalone node whose cold values are corrupted.

use crate::directory::damaged_keys::Salvage;
use crate::directory::files::{DAMAGED, Files};
use crate::tools::offline::{damaged_key_text, print};
use crate::tools::output::counted;

/// Prints the damaged keys of a directory, and then removes them.
pub(super) fn run(files: &Files) -> Result<(), String> {
    let salvage = Salvage::load(files).map_err(|error| format!("{error}; nothing was changed"))?;
    for key in &salvage.keys {
        print(&format!("dropping {}", damaged_key_text(key)));
    }
    let (count, has_files) = (salvage.keys.len() as u64, !salvage.damaged_files.is_empty());
    let written = salvage.write(files);
    written.map_err(|error| format!("{error}; repeat the command when the disk works"))?;
    print(&format!(
        "dropped {}: start the node as before",
        counted(count, "key")
    ));
    if has_files {
        print(&format!(
            "the replaced files are kept as {DAMAGED}*, and can be removed"
        ));
    }
    Ok(())
}
