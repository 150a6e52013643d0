//! Finds files that would count twice if a directory or a wildcard stands for all of them.

use std::collections::BTreeMap;
use std::path::Path;

use crate::protected::COMPRESSION_EXTENSIONS;

/// Checks that no two files differ only by the extension of a compression, as after `gzip -k`, unless the user has
/// named both.
///
/// # Errors
/// It names both files.
pub fn check<'p>(
    paths: impl IntoIterator<Item = &'p Path>,
    is_named: impl Fn(&Path) -> bool,
) -> Result<(), String> {
    let mut by_plain_name = BTreeMap::new();
    for path in paths {
        let extension = path.extension().unwrap_or_default();
        let is_compressed = COMPRESSION_EXTENSIONS
            .iter()
            .any(|it| extension.eq_ignore_ascii_case(it));
        let plain = match is_compressed {
            true => path.with_extension(""),
            false => path.to_owned(),
        };
        if let Some(other) = by_plain_name.insert(plain, path)
            && !(is_named(path) && is_named(other))
        {
            return Err(format!(
                "{} may be a copy of {}, and would count twice: use a pattern that matches one of them, or name both",
                path.display(),
                other.display()
            ));
        }
    }
    Ok(())
}
