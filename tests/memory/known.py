"""The kinds of failures that Marline still has. Delete a kind when it is mended, and this file with the last one."""

import re

from support.caps import MEBIBYTE


def known_kind(trial, failure):
    """The name of the kind of this failure, or None if it is new."""
    has_tool_failed = failure.process == "tool" and failure.stage in ("export", "import")
    share = trial.keys * trial.value_bytes / (trial.budget_mib * MEBIBYTE)
    has_module_value = re.search(r"(json|bf|cf|cms|topk|tdigest)\.|ft\.sug", trial.case.name)

    # These tools hold four copies of a JSON document, a filter or a sketch, and send it in one request, which the
    # target may refuse.
    if has_tool_failed and has_module_value and trial.shape == "large" and share > 0.12:
        return "tool-copies-module-value"
    return None
