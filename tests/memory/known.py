"""The kinds of failures that Marline still has. Delete a kind when it is mended, and this file with the last one."""

import re

from support.caps import MEBIBYTE


def known_kind(trial, failure):
    """The name of the kind of this failure, or None if it is new."""
    stage = failure.stage
    tool_aborts = failure.symptom == "aborts" and failure.process == "tool"
    share = trial.keys * trial.value_bytes / (trial.budget_mib * MEBIBYTE)
    has_many_values = trial.shape != "large" and share > 0.25
    has_long_log = not trial.has_snapshot or (has_many_values and trial.may_write)
    is_import_refused = stage == "import" and failure.symptom == "exits" and "OOM " in failure.details

    # A hash with an expiring field never goes cold, so the target of an import has no room for many of them.
    if is_import_refused and has_many_values and re.match(r"(HP?EXPIRE(AT)?|HGETEX|HSETEX) ", trial.case.line):
        return "expiring-fields-stay-hot"
    # The tools replay the log without spills.
    if tool_aborts and stage in ("check", "export") and has_long_log:
        return "tool-replays-without-spills"
    # These tools hold several copies of a whole key.
    if tool_aborts and stage in ("export", "import") and trial.shape == "large" and share > 0.25:
        return "tool-copies-whole-key"
    return None
