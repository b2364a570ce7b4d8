"""The words that describe each action in the activity log. The changed object follows them."""

ACTION_WORDS = {
    "acknowledge": "Acknowledged a problem of",
    "answer": "Set the result of a step of",
    "backfill": "Started a backfill of",
    "cancel": "Cancelled",
    "cancel backfill": "Cancelled the backfill of",
    "conflict": "Found an edit that conflicts with the declaration of",
    "delete": "Deleted",
    "drain": "Drained",
    "edit": "Edited",
    "forget": "Deleted the history of",
    "give up": "Skipped the failed",
    "import": "Imported",
    "keep_children": "Kept the child jobs of",
    "mark done": "Marked work as done in",
    "move": "Moved",
    "open": "Opened",
    "open gate": "Opened a gate of",
    "pause": "Paused",
    "pause backfill": "Paused the backfill of",
    "purge": "Purged",
    "rebuild": "Requested a new version of",
    "redo": "Repeated steps of",
    "reject": "Rejected",
    "remove": "Removed",
    "reload": "Reloaded",
    "resize": "Changed the slots of",
    "resolve": "Resolved the suspended",
    "resolve_all": "Resolved all jobs that were suspended like",
    "restore": "Restored",
    "resume": "Resumed",
    "resume backfill": "Resumed the backfill of",
    "retry": "Retried",
    "rollback": "Rolled back",
    "run": "Started",
    "send": "Sent",
    "set": "Saved",
    "shut": "Closed",
    "signal": "Sent a signal to",
    "skip": "Skipped",
    "start": "Started",
    "stop": "Stopped",
    "stop runs": "Stopped the runs of",
    "uncancel": "Restored cancelled jobs of",
    "undo": "Undid a change of",
    "unskip": "Undid the skips of",
    "wake": "Ended the delay of",
    "withdraw": "Withdrew an approval from",
    "withdraw acknowledgement": "Withdrew the acknowledgement of a problem of",
}


def describe_action(action: str, kind: str, source: str) -> str:
    """Return the words for an action. That of a newer version is returned as it is."""
    if action == "signal" and kind != "job" and source != "program":
        return "Approved"
    return ACTION_WORDS.get(action, action)
