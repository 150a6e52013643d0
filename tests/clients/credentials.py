"""Credentials as operators have them: secrets of root, tokens of identity providers, TLS 1.2, client certificates."""

import os
import shutil

from access import secret_file
from harness import Skip, contains, equal, scenario
from server import Server, StartError

NOBODY = 65534


@scenario(only_marline=True)
def secrets_of_root_are_accepted_if_only_a_group_may_read_them():
    """The node runs as another user, who is in the group of the file."""
    if os.geteuid() != 0:
        raise Skip("only root can start a node as another user")
    node = Server(prefix=["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"])
    node.home.chmod(0o755)
    node.binary = shutil.copy(node.binary, node.home)
    users = secret_file(node, "users", "user app on >password ~* +@all\n")
    node.options += ["--users", users]
    try:
        for owner, mode, error in [
            (0, 0o640, None),
            (0, 0o440, None),
            (0, 0o660, "chmod 640"),
            (0, 0o644, "chmod 640"),
            (NOBODY, 0o640, "chmod 600"),
        ]:
            os.chown(users, owner, NOBODY)
            os.chmod(users, mode)
            try:
                node.start()
            except StartError as failure:
                contains(str(failure), error or "no error")
            else:
                equal((node.call("AUTH", "app", "password"), error), ("OK", None))
                node.terminate()
    finally:
        node.close()
