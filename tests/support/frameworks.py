"""The environments that `scripts/install frameworks` creates."""

from support.harness import Skip
from support.server import PEERS, ROOT

INSTALLED = PEERS / "frameworks"
APPS = ROOT / "tests/scenarios/documents/apps"
NO_TELEMETRY = ("DO_NOT_TRACK=1", "HF_HUB_OFFLINE=1", "LANGSMITH_TRACING=false", "MEM0_TELEMETRY=False")


def installed(name):
    if not (INSTALLED / name / "installed").exists():
        raise Skip("the libraries are missing: run scripts/install frameworks")
    return INSTALLED / name


def python(program, environment="current"):
    """The command of a program, which gets none of the user's variables, such as API keys and proxies."""
    interpreter = installed(environment) / "bin/python"
    return ["env", "-i", "HOME=.", f"PYTHONPATH={ROOT / 'tests'}", *NO_TELEMETRY, interpreter, APPS / program]
