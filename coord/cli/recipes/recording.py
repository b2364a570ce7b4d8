"""Records the changes that the commands of recipes make in the activity log."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from coord.client.ops import key_bytes
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.timer import WallTimer
from coord.workers.actions.recipes import RecipeActions
from coord.workers.jobs.activity import ActivityLog
from coord.workers.jobs.keys import SPACE_DEFAULT, Places


@asynccontextmanager
async def recorded_actions(client: SessionStore) -> AsyncIterator[RecipeActions]:
    """Yield actions that are recorded in the job space that `COORD_SPACE` names."""
    space = key_bytes(os.environ.get("COORD_SPACE", "").strip() or SPACE_DEFAULT)
    activity = ActivityLog(client, Places(space), WallTimer())
    async with activity.acting("command"):
        yield RecipeActions(client, activity)
