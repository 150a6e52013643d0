"""What monitoring sees: the user of the walk-through, the metrics of a node, and certificates of any age."""

import re
import time

from support.harness import equal, run
from support.http import Client, basic
from support.server import ROOT

MONITOR = ("monitor", "monitor-password")
AUTHORITY = """
[ca]
default_ca = own
[own]
database = {home}/index
new_certs_dir = {home}
rand_serial = yes
unique_subject = no
default_md = sha256
copy_extensions = copy
policy = policy
[policy]
commonName = supplied
"""


def add_monitor(node):
    """Creates the user `monitor` with the permissions that docs/production.md gives it."""
    rules = re.search(r"^user monitor on >\$\(.*?\) (.*)$", (ROOT / "docs/production.md").read_text(), re.MULTILINE)[1]
    equal(node.call("ACL", "SETUSER", MONITOR[0], "on", f">{MONITOR[1]}", *rules.split()), "OK")


def scrape(target, login=MONITOR):
    """The samples of /metrics, by their name with its labels."""
    client = Client(target, login and basic(*login))
    status, text, _ = client.send("GET", "/metrics")
    client.connection.close()
    equal(status, 200, text)
    pairs = (line.rsplit(" ", 1) for line in text.decode().splitlines() if not line.startswith("#"))
    return {name: float(value) for name, value in pairs}


def aged_certificate(node, lifetime_hours, left_hours):
    """Issues a certificate for the key of a node from `support.cluster.encrypt`, and returns its path."""
    folder, path = node.authority.removesuffix("/ca.pem"), node.home / f"{lifetime_hours}-{left_hours}.pem"
    configuration, request = node.home / "authority", node.home / "request"
    configuration.write_text(AUTHORITY.format(home=node.home))
    (node.home / "index").touch()
    subject = ["-subj", "/CN=node", "-addext", f"subjectAltName=IP:{node.host}"]
    key = ["-key", f"{folder}/{node.host}-key.pem"]
    run("openssl", "req", "-new", "-config", "/dev/null", *key, *subject, "-out", request)
    begin, end = (
        time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 3600 * hours))
        for hours in (left_hours - lifetime_hours, left_hours)
    )
    authority = ["-config", configuration, "-cert", node.authority, "-keyfile", f"{folder}/ca-key.pem"]
    period = ["-startdate", begin, "-enddate", end]
    run("openssl", "ca", "-batch", "-notext", *authority, *period, "-in", request, "-out", path)
    return str(path)
