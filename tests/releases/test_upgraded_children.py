"""After an upgrade on disk, a worker of the previous release understands its new children."""

import json
import subprocess
import sys

import pytest

from tests.releases.shop_site import PATIENCE_S, ROOT

pytestmark = pytest.mark.integration

LIST_MESSAGES = """
import json, msgspec
from coord.workers.child_protocol import from_child, to_child
print(json.dumps([
    {kind.tag: [kind.cls.__name__, [field.required for field in kind.fields]] for kind in union}
    for union in (msgspec.inspect.type_info(side.type).types for side in (from_child, to_child))
]))
"""
SENT_ONLY_ON_REQUEST = set()


def list_messages(code):
    """Return the messages from and to a child by their tags, with which fields they require."""
    command = [sys.executable, "-c", LIST_MESSAGES]
    return json.loads(subprocess.check_output(command, cwd=code, timeout=PATIENCE_S))


def test_messages_between_an_old_worker_and_a_new_child_can_be_decoded(previous_release):
    old_from_child, old_to_child = list_messages(previous_release)
    new_from_child, new_to_child = list_messages(ROOT)
    unknown = {name for tag, (name, _) in new_from_child.items() if tag not in old_from_child}
    assert unknown == SENT_ONLY_ON_REQUEST
    for tag, (name, old_fields) in old_to_child.items():
        assert not any(new_to_child[tag][1][len(old_fields) :]), f"{name} has a new required field"
