"""The versions of files, as earlier releases see them."""

import subprocess

NEWER = "written by a newer version"


def format_of(path):
    with open(path, "rb") as file:
        return file.read(12)[10]


def log_format(node):
    return format_of(max(node.data.glob("wal-" + "?" * 16)))


def check_newer(binary, *arguments):
    result = subprocess.run([binary, *map(str, arguments)], capture_output=True, text=True, check=False)
    assert result.returncode
    assert NEWER in result.stdout + result.stderr


def restart(node, binary):
    node.kill()
    node.binary = binary
    node.start()
