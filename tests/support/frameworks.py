"""The environments that `scripts/install frameworks` creates."""

from support.harness import Skip
from support.server import PEERS

INSTALLED = PEERS / "frameworks"


def installed(name):
    if not (INSTALLED / name / "installed").exists():
        raise Skip("the libraries are missing: run scripts/install frameworks")
    return INSTALLED / name
