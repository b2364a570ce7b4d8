"""Feature levels, by which members tell each other which formats they can read."""

OLDEST_LEVEL = 9
"""The level of the previous release. A member works only with members that have at least this."""
FEATURE_LEVEL = 9
"""The level of this version."""
