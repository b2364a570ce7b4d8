"""The stored codes that say what the note of a journal record means, and what a decision is about.

A note is a message for people; code reads `Record.code` instead.
"""

UNREADABLE_RESULT = "unreadable_result"
UNSTORED_RESULT = "unstored_result"
SHARED_CRASH = "shared_crash"  # another job may have killed the process
MISTAKE = "mistake"  # only in old records; see `Record.is_mistake`
ARGUMENTS_IGNORED = "arguments_ignored"
OTHER = "other"

NOTES = {
    UNREADABLE_RESULT: "this release cannot read its value",
    UNSTORED_RESULT: "its result cannot be kept",
    SHARED_CRASH: "its process has died with other jobs in it",
}


class Topic:
    """What a person is asked to decide. A stored decision is named by a hash of its topic.

    The values are never shown. Most are the messages that earlier releases hashed.
    """

    MUTATED_ARGUMENTS = "would not change its arguments again"
    UNSTORED_RESULT = "has returned what cannot be kept"
    NOT_CANCELLED = "is no longer cancelled"
    LOOP_ITEMS = "begins with other items than its finished rounds had"
    LOOP_FUNCTION = "has another function than its finished rounds had"
    LOOP_VARIABLE = "would lose at a replay what its rounds change in `{}`"
    DEPRECATED_PATCH = "deprecated_patch"
