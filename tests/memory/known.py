"""The kinds of failures that Marline still has. Delete a kind when it is mended, and this file with the last one."""


def known_kind(trial, failure):
    """The name of the kind of this failure, or None if it is new."""
    has_import_failed = (failure.process, failure.stage, failure.symptom) == ("tool", "import", "exits")
    has_sketch = any(prefix in trial.case.name for prefix in ("cms.", "topk."))

    # No command writes a part of a sketch, so the tool names one that does not fit into a request.
    if has_import_failed and has_sketch and "it has to be sent whole" in failure.details:
        return "sketch-exceeds-request"
    return None
