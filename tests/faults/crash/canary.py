"""Looks for plaintext in encrypted data: no file may contain a string that is in keys and values, nor a key of the
keyring. Without encryption, the search must find the string in logs, snapshots and backups."""

import random

from support.harness import Skip, check, contains, equal
from support.node import Node
from support.resp import ErrorReply

KEYS = 300


def write(connection, canary, first):
    for number in range(first, first + KEYS):
        value = f"value {canary} {number} " + "x" * (number % 50 * 40)
        equal(connection.call("SET", f"{canary}:{number}", value), "OK")
    check(connection.call("APPEND", f"{canary}:{first}", canary) > 0, "APPEND")
    equal(connection.call("RENAME", f"{canary}:{first}", f"renamed:{canary}:{first}"), "OK")


def write_everywhere(node, canary):
    """Brings the canary into the log, snapshots, backups, error messages, and files of before and after a key rotation
    and a crash."""
    with node.connect() as connection:
        write(connection, canary, 0)
        equal(connection.call("SAVE"), "OK")
        write(connection, canary, KEYS)
        if not node.is_redis:
            check(not isinstance(reply := connection.call("BACKUP", "one"), ErrorReply), f"BACKUP: {reply}")
            code, output = node.tool("backup", f"127.0.0.1:{node.port}", node.home / "backup-file")
            equal(code, 0, f"exit code of marline backup\n{output}")
        if node.keyring:
            check(not isinstance(reply := connection.call("KEY", "ROTATE"), ErrorReply), f"KEY ROTATE: {reply}")
        write(connection, canary, 2 * KEYS)
        connection.call("NOSUCH", canary)
        connection.call("SET", canary)
        equal(connection.call("SAVE"), "OK")
        write(connection, canary, 3 * KEYS)
    node.kill()
    node.start()
    equal(node.call("DBSIZE"), 4 * KEYS)
    equal(node.call("GET", f"{canary}:{2 * KEYS + 1}")[:20], f"value {canary}"[:20].encode())
    node.kill()


def files_containing(node, needles):
    """(the files of the node, its log included, that contain one of these bytes; number of files searched). The keyring
    is not searched."""
    files = [path for path in node.home.rglob("*") if path.is_file() and path != node.keyring]
    found = {str(path.relative_to(node.home)) for path in files
             if any(needle in path.read_bytes() or needle in path.name.encode() for needle in needles)}
    return found, len(files)


def secrets(keyring):
    """The keys in a keyring, as hexadecimal digits and as bytes."""
    words = [word for line in keyring.read_text().splitlines() if not line.startswith("#") for word in line.split()]
    keys = [word for word in words if len(word) == 64]
    check(keys, "the keyring contains no key")
    return [form for key in keys for form in (key.encode(), bytes.fromhex(key))]


def encrypted_files_contain_no_plaintext(options):
    canary = "canary-" + random.Random(options.seed).randbytes(8).hex()
    with Node() as node:
        node.start()
        write_everywhere(node, canary)
        plain, _ = files_containing(node, [canary.encode()])
        expected = ("data/",) if node.is_redis else ("data/wal-", "data/snapshot-", "data/backups/", "backup-file")
        for prefix in expected:
            check(any(name.startswith(prefix) for name in plain), f"without encryption, not found in {prefix}: {plain}")
    if node.is_redis:
        raise Skip(f"redis-server has no encryption; the canary was found in {sorted(plain)}")
    with Node(encrypted=True) as node:
        node.start()
        write_everywhere(node, canary)
        found, searched = files_containing(node, [canary.encode(), *secrets(node.keyring)])
        check(not found, f"the canary or a key is in {sorted(found)}")
        check_wrong_keyring(node)
    return f"found in none of {searched} files, without encryption in {len(plain)}"


def check_wrong_keyring(node):
    """With another keyring the node does not start, logs the reason, and changes nothing."""
    keyring = node.keyring.read_bytes()
    with Node(encrypted=True) as other:
        other.start()
        node.keyring.write_bytes(other.keyring.read_bytes())
    node.launch()
    code, log = node.exit_code(), node.log_text()
    check(code != 0, f"the node started with another keyring\n{log}")
    contains(log.lower(), "key")
    node.keyring.write_bytes(keyring)
    node.start()
    equal(node.call("DBSIZE"), 4 * KEYS)
