//! `marline recover --drop-catalog DIR`: gives a standalone node an empty catalog.

use std::sync::Arc;

use crate::catalog::Catalog;
use crate::directory::files::{CATALOG, DAMAGED, Files, MAP};
use crate::directory::{catalog_file, identity};
use crate::tools::offline::print;

/// Replaces the catalog of a directory, whether it is intact, damaged or missing.
pub(super) fn run(files: &Files) -> Result<(), String> {
    let disk = &files.disk;
    identity::read(Arc::clone(disk)).map_err(|damage| format!("{damage}; nothing was changed"))?;
    let failed = |error| format!("{error}; repeat the command when the disk works");
    let listed = disk.list().map_err(failed)?;
    let has = |name: &str| listed.iter().any(|file| file.name == name);
    let has_lost_map = catalog_file::check_required(disk, &listed).is_err_and(|it| it.file == MAP);
    if has(MAP) || has_lost_map {
        return Err("the directory belongs to a member of a cluster, which has the catalog; nothing was changed".to_owned());
    }
    if has(CATALOG) {
        let kept = format!("{DAMAGED}{CATALOG}");
        disk.rename(CATALOG, &kept).map_err(failed)?;
        print(&format!(
            "the former file is kept as {kept}, and can be removed"
        ));
    }
    catalog_file::write(disk, &mut (files.entropy)(), &Catalog::default()).map_err(failed)?;
    print(
        "dropped the catalog: unless its options name users, the node now starts without a password. If the \
         promotion of a standby had fenced it, it accepts writes again",
    );
    Ok(())
}
