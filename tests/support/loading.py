"""Runs `marline load`, and reads the keys that it has stored."""

import dataclasses
import json
import subprocess

from support.harness import equal
from support.server import marline_binary, patience


@dataclasses.dataclass
class Result:
    out: str
    errors: str

    def lines(self):
        """{line of the file: the reason} of the rows that were reported."""
        found = [it.removeprefix("line ").split(": ", 1) for it in self.errors.splitlines() if it.startswith("line ")]
        return {int(number): reason for number, reason in found}


def command(server, path, *options):
    authority = ["--tls-ca", server.authority] if getattr(server, "authority", None) else []
    words = [marline_binary(), "load", path, "-h", f"{server.host}:{server.port}", *authority, *options]
    return [str(word) for word in words]


def load(server, data, *options, name="rows.csv", code=0, home=None):
    """Loads a text or bytes from a file with this name; from stdin if that is `-`."""
    data = data.encode() if isinstance(data, str) else data
    path = name if name == "-" else (home or server.home) / name
    if name != "-":
        path.write_bytes(data)
    done = subprocess.run(
        command(server, path, *options), input=data if name == "-" else b"", capture_output=True, timeout=patience(120)
    )
    result = Result(done.stdout.decode(), done.stderr.decode())
    equal(done.returncode, code, f"the exit code after\n{result.out}{result.errors[-1500:]}\n")
    return result


def values(server, prefix, name):
    """{id: the reply to a command} for the keys with a prefix."""
    found = {}
    with server.connect() as client:
        keys = [key.decode() for key in client.call("KEYS", prefix + "*")]
        for start in range(0, len(keys), 2000):
            part = keys[start : start + 2000]
            found.update(zip(part, client.pipeline([(name, key) for key in part]), strict=True))
    return {key.removeprefix(prefix): value for key, value in found.items()}


def documents(server, prefix):
    """{id: document} of the keys with a prefix."""
    return {key: json.loads(value) for key, value in values(server, prefix, "JSON.GET").items()}


def hashes(server, prefix):
    """{id: fields} of the keys with a prefix."""
    return {
        key: {name.decode(): value.decode() for name, value in zip(words[::2], words[1::2], strict=True)}
        for key, words in values(server, prefix, "HGETALL").items()
    }


def numbered(count, word="row"):
    """A CSV file with the ids from 0."""
    return "id,name,price\n" + "".join(f"{number},{word} {number},{number}.5\n" for number in range(count))
