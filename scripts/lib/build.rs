//! Passes the commit of the sources to the program. `MARLINE_COMMIT` names it where there is no repository.

use std::path::Path;
use std::process::Command;

/// The output of a successful command of git. A repository in a directory above is that of another project.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=.git")
        .args(args)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=MARLINE_COMMIT");
    // Each commit and checkout appends to this log.
    if let Some(log) =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|it| Path::new(it).exists())
    {
        println!("cargo::rerun-if-changed={log}");
    }
    let given = std::env::var("MARLINE_COMMIT")
        .ok()
        .filter(|it| !it.is_empty());
    let commit = given
        .or_else(|| git(&["rev-parse", "HEAD"]))
        .unwrap_or_else(|| "unknown".to_owned());
    let short: String = commit
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(8)
        .collect();
    println!("cargo::rustc-env=SOURCE_COMMIT={short}");
}
