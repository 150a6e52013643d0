"""Builds for tests spill all values if the variable BUGGIFY asks for it."""

import os
import subprocess

from support.harness import Skip
from support.server import marline_binary


def require_spills():
    invalid = {**os.environ, "BUGGIFY": "none"}
    if subprocess.run([marline_binary(), "--version"], env=invalid, capture_output=True, check=False).returncode == 0:
        raise Skip("a release build spills no values")
