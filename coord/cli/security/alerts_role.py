"""The role of `coord alerts`."""

from coord.auth.records import Permission
from coord.client.auth import permission
from coord.recipes.builds.status import LISTED
from coord.recipes.parts import setting_rejections
lazy from coord.workers.jobs.keys import Places


def alerts_permissions(space: bytes) -> list[Permission]:
    """Return the permissions to read what `coord doctor` checks, and to record what was sent."""
    checked = (space, b"celery/", b"celery.", LISTED, setting_rejections.PREFIX)
    return [
        *(permission("read", prefix, prefix=True) for prefix in checked),
        permission("write", Places(space).alerts, prefix=True),
    ]
