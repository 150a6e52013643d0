//! The command lines of the tools, on real directories: exit codes, and files that must not be changed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{SystemTime, UNIX_EPOCH};

use marline::disk::encryption::Keyring;
use marline::disk::real::RealDisk;
use marline::tools::Tool;
use marline::tools::backup::verify;
use marline::tools::check;
use marline::tools::subcommands;

use super::world::{AT_MS, World, keyring, world};

/// A temporary directory.
struct Home(PathBuf);

impl Home {
    fn new(name: &str) -> Home {
        let path = std::env::temp_dir().join(format!("marline-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        Home(path)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|&arg| arg.to_owned()).collect()
}

fn checked(args: &[&str]) -> i32 {
    check::run(&strings(args))
}

fn verified(args: &[&str]) -> i32 {
    verify::run(&strings(args))
}

/// All files in a directory and its subdirectories, except the lock.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !path.ends_with("LOCK") {
            let content = fs::read(&path).unwrap();
            found.insert(path, content);
        }
    }
    found
}

/// Writes the directory of a simulated node to the disk.
fn install(world: &World, data: &str) {
    fs::create_dir_all(Path::new(data).join("backups")).unwrap();
    for (name, content) in world.disk.contents() {
        fs::write(Path::new(data).join(name), content).unwrap();
    }
    for (name, content) in world.backups.contents() {
        fs::write(Path::new(data).join("backups").join(name), content).unwrap();
    }
}

#[test]
fn damage_is_reported_by_the_exit_code_and_nothing_is_changed() {
    let home = Home::new("check");
    let (data, backup) = (home.path("data"), home.path("data/backups/monday"));
    install(&world(None), &data);
    let before = files(&home.0);
    assert_eq!(checked(&[&data]), 0);
    assert_eq!(checked(&["--verbose", &data]), 0);
    assert_eq!(verified(&["--verify", &backup]), 0);
    assert!(files(&home.0) == before, "nothing was changed");

    let cut = home.path("cut");
    let whole = fs::read(&backup).unwrap();
    fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    assert_eq!(verified(&["--verify", &cut]), 1);
    fs::write(home.path("data/wal-0000000000000001"), "rotten").unwrap();
    assert_eq!(checked(&[&data]), 1);
}

#[test]
fn a_directory_in_use_is_rejected() {
    let home = Home::new("check-in-use");
    let data = home.path("data");
    install(&world(None), &data);
    let disk = RealDisk::open(Path::new(&data)).unwrap();
    let lock = disk.try_lock().unwrap();
    assert_eq!(checked(&[&data]), 1);
    drop(lock);
    assert_eq!(checked(&[&data]), 0);
}

#[test]
fn an_encrypted_backup_requires_its_keyring() {
    use std::os::unix::fs::PermissionsExt;

    let home = Home::new("check-encrypted");
    let (data, keys, other) = (home.path("data"), home.path("keys"), home.path("other"));
    let (backup, option) = (home.path("data/backups/monday"), "--encryption-keys");
    install(&world(Some(keyring())), &data);
    let disk = RealDisk::open(&home.0).unwrap();
    let mut random = super::world::entropy();
    let mut created = Keyring::create(&disk, "keys", AT_MS, &mut random).unwrap();
    created.rotate(&disk, "keys", AT_MS, &mut random).unwrap();
    Keyring::create(&disk, "other", AT_MS, &mut random).unwrap();
    assert_eq!(verified(&["--verify", &backup]), 0);
    assert_eq!(verified(&["--verify", &backup, option, &other]), 1);
    assert_eq!(verified(&["--verify", &backup, option, &keys]), 0);
    let both = [option, &other, option, &keys];
    assert_eq!(verified(&[&["--verify", &backup], &both[..]].concat()), 0);
    assert_eq!(checked(&[&data]), 0);
    assert_eq!(checked(&[&data, option, &keys]), 0);
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(checked(&[&data, option, &keys]), 1);
}

/// Starts a node that accepts all commands. Returns its address, and a channel with the expiries that it receives.
fn node() -> (String, mpsc::Receiver<u64>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, expiries) = mpsc::channel();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
        while let Some(Ok(line)) = lines.next() {
            if line.starts_with('*') {
                let reply = match lines.nth(1).unwrap().unwrap().as_str() {
                    "SCAN" => "*2\r\n$1\r\n0\r\n*0\r\n",
                    "FUNCTION" => "-NOPERM no permission\r\n",
                    _ => "+OK\r\n",
                };
                stream.write_all(reply.as_bytes()).unwrap();
            } else if line == "PXAT" {
                let expiry = lines.nth(1).unwrap().unwrap();
                sender.send(expiry.parse().unwrap()).unwrap();
            }
        }
    });
    (address, expiries)
}

/// The clock of the source was 1,000 days ahead when the last key was written. It expires 1,000 s later.
#[test]
fn imported_keys_expire_in_time_if_the_clock_of_their_node_was_ahead() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = now.as_millis() as u64;
    let home = Home::new("import-ahead");
    let mut world = world(None);
    world.set_time(now_ms + 1_000 * 86_400_000);
    world.fill(40, 41);
    world.backup("tuesday");
    install(&world, &home.path("data"));
    for source in ["data/backups/tuesday", "data"] {
        let (address, expiries) = node();
        let args = strings(&[&address, &home.path(source)]);
        assert_eq!(subcommands::run(Tool::Import, &args), 0, "{source}");
        let last = expiries.iter().max().unwrap();
        assert!(
            last.abs_diff(now_ms + 1_000_000) < 500_000,
            "{source}: {last}, now {now_ms}"
        );
    }
}

#[test]
fn invalid_command_lines_are_rejected() {
    assert_eq!(checked(&[]), 2);
    assert_eq!(checked(&["a", "b"]), 2);
    assert_eq!(checked(&["--force", "a"]), 2);
    assert_eq!(checked(&["/no/such/directory"]), 1);
    assert_eq!(verified(&["--verify"]), 2);
    assert_eq!(verified(&["--verify", "/no/such/file"]), 1);
    for tool in [checked, verified] {
        assert_eq!(tool(&["--help"]), 0);
    }
}
