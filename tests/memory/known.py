"""The kinds of failures that Marline still has. Delete a kind when it is mended, and this file with the last one."""

import re

from support.caps import MEBIBYTE

# The forms that put all keys into one transaction, script or command, and so into one entry of the log.
UNITS = ("multi", "script", "script-with-keys", "wide")


def known_kind(trial, failure):
    """The name of the kind of this failure, or None if it is new."""
    stage, line, aborts = failure.stage, trial.case.line, failure.symptom == "aborts"
    node_aborts = aborts and failure.process in ("node", "follower") and stage in ("command", "replay")
    tool_aborts = aborts and failure.process == "tool"
    # At its budget, the balancer sometimes ends with SIGSEGV and no message.
    crashes_full = failure.details.endswith("exit code -11") and failure.peak_bytes > 0.9 * trial.budget_mib * MEBIBYTE
    balancer_ends = failure.process == "balancer" and (aborts or crashes_full)
    share = trial.keys * trial.value_bytes / (trial.budget_mib * MEBIBYTE)
    has_many_values = trial.shape != "large" and share > 0.25
    is_applying = trial.may_write and (failure.process == "follower" or stage == "replay")
    has_long_log = not trial.has_snapshot or (has_many_values and trial.may_write)

    # A follower or a start loads all cold values of one entry, and spills only between entries.
    if node_aborts and has_many_values and trial.form in UNITS and is_applying:
        return "entry-loads-cold-values"
    # A transaction or script keeps the values that it loads, and asks too little or nothing for them and its replies.
    if node_aborts and has_many_values and trial.form in UNITS and trial.form != "wide" and stage == "command":
        return "unit-loads-cold-values"
    # SORT retains each value that a pattern finds, and up to 1 MiB is always granted.
    if node_aborts and has_many_values and re.match(r"SORT\S* \S+ (BY|GET) ", line):
        return "sort-retains-cold-values"
    # A hash with an expiring field never goes cold again, and these commands load it even above `maxmemory`.
    if node_aborts and has_many_values and trial.shape == "cold" and re.match(r"HP?EXPIRE(AT)? ", line):
        return "expiring-fields-stay-hot"
    # The balancer reads the replies for all its clients, whatever its buffers already take.
    if balancer_ends and trial.form == "clients":
        return "balancer-buffers-all-clients"
    # The balancer takes many times the length of one long reply.
    if balancer_ends and trial.form in UNITS:
        return "balancer-copies-long-reply"
    # The tools replay the log without spills.
    if tool_aborts and stage in ("check", "export") and has_long_log:
        return "tool-replays-without-spills"
    # These tools hold several copies of a whole key.
    if tool_aborts and stage in ("export", "import") and trial.shape == "large" and share > 0.25:
        return "tool-copies-whole-key"
    # `import` restores `tiering-size` after the keys, so its target cannot spill them.
    if stage == "import" and failure.symptom == "exits" and trial.has_stored_limits and "OOM " in failure.details:
        return "import-sets-tiering-last"
    return None
