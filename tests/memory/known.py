"""The kinds of failures that Marline still has. Delete a kind when it is mended, and this file with the last one."""

import re

from support.caps import MEBIBYTE


def known_kind(trial, failure):
    """The name of the kind of this failure, or None if it is new."""
    tool_aborts = failure.symptom == "aborts" and failure.process == "tool"
    share = trial.keys * trial.value_bytes / (trial.budget_mib * MEBIBYTE)
    has_module_value = re.search(r"(json|bf|cf|cms|topk|tdigest)\.|ft\.sug", trial.case.name)

    # These tools hold several copies of a JSON document, a filter or a sketch.
    if tool_aborts and failure.stage in ("export", "import") and has_module_value and share > 0.25:
        return "tool-copies-module-value"
    return None
