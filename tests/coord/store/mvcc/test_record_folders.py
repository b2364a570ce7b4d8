"""The folders of a large revision select the same events as a test of each key."""

import random

from coord.protocol.model import Cause, KeyValue
from coord.store.mvcc.history import Change, History, Record


def test_prefixes_select_the_same_events_whatever_the_folders():
    chance = random.Random(1)

    def make_text(length_max):
        return bytes(chance.choices(b"ab/", k=chance.randint(0, length_max)))

    for _ in range(500):
        stems = [make_text(4) for _ in range(chance.randint(1, 5))]
        keys = [b"%s%d" % (chance.choice(stems), number) for number in range(40)]
        history = History()
        changes = [Change(KeyValue(key, b"", 2, 2, 1), None, Cause.WRITTEN) for key in keys]
        history.push(Record(changes), None)
        history.revision += 1
        for _ in range(3):
            starts = (make_text(5) + b"a", chance.choice(keys)[: chance.randint(1, 6)])
            starts = starts[: chance.randint(0, 2)]
            found = [event.kv.key for event in history.events(2, starts)]
            assert found == [key for key in keys if key.startswith(starts)]
        assert set(history.folders(2)[0]) == {key[: key.rfind(b"/") + 1] for key in keys}
