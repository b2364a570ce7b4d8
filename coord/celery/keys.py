"""The keys of all Celery data in the store.

All keys begin with the prefix of the application: "celery/", or "celery.SPACE/" if the URL names a
space. Q is a queue and E an exchange, percent-encoded. C is a connection, named by its lease in
hexadecimal. P sorts by priority, see `rank_of`. ID numbers messages in the order of their arrival.

    queue/Q/ready/P ID         a message that can be delivered, in this order; StoredMessage
    queue/Q/free/C             C waits for messages of Q; under C's lease
    queue/Q/here/C             C declared or consumes the temporary queue Q; under C's lease
    held/C/Q/P ID              delivered to C, not acknowledged; returns to ready/ with C's lease
    got/C/Q/P ID               the same, but fetched with basic_get
    later/MS P Q/ID            to be delivered at a time: Unix milliseconds as 16 hex digits
    mover/                     election of the connection that moves due messages to ready/
    lister/E/Q/C               C is a Celery worker of Q with the control exchange E; under C's
                               lease, see `delayed_tasks.py`
    unsent/NAME/N              refers to messages that count as sent, see `unsent.py`
    finisher/                  lock of the connection that publishes them for a dead sender
    worker/C                   C consumes or is a beat, so no hold can be set; under C's lease
    hold/                      the reasons why no connection may consume, see `admission.py`
    revoked/task/ID            when it was revoked, in Unix milliseconds; see `revocations.py`
    revoked/stamp/NAME=JSON    the same, for all tasks with that stamp
    known/Q                    Q was declared; the time to live of its messages, if they have one
    exchange/E                 type of E; written again whenever its bindings change
    bind/E/Q/KEY/C             a binding; C is empty if it does not end with a connection
    beat/                      see `beat_applications.py`, `beat_entries.py` and `scheduler.py`
    result/, group/, chord/    see `results.py` and `chords.py`
    large/queue/Q/NAME/N       the parts of large messages, see `large_values.py`; also of results,
                               chords and unsent messages, after large/result/TASK/,
                               large/chord/GROUP/ and large/unsent/
"""

from functools import lru_cache
from typing import Any
from urllib.parse import quote, unquote

from attrs import frozen

PRIORITY_MAX = 9
AMQP_PRIORITY_MAX = 255
TIME_DIGITS = 16


def space_prefix(space: str) -> bytes:
    """Return the prefix of a space's keys; "" is the space of URLs that name none."""
    return f"celery.{quote(space, safe='')}/".encode() if space else b"celery/"


@lru_cache(maxsize=4096)
def quoted(name: str) -> bytes:
    """Return a name percent-encoded, so that it contains no slash."""
    return quote(name, safe=" @:+=,$!*()'").encode()


def unquoted(part: bytes) -> str:
    """Return the name that was percent-encoded by `quoted`."""
    return unquote(part.decode())


@frozen
class Keys:
    """The keys of one application."""

    prefix: bytes

    def ready(self, queue: str) -> bytes:
        """Prefix of the messages that can be delivered."""
        return self.prefix + b"queue/" + quoted(queue) + b"/ready/"

    @staticmethod
    def owner(queue: str) -> bytes:
        """Names a queue as the owner of its large messages."""
        return b"queue/" + quoted(queue)

    def idle(self, queue: str) -> bytes:
        """Prefix of the connections that wait for messages of a queue."""
        return self.prefix + b"queue/" + quoted(queue) + b"/free/"

    def users(self, queue: str) -> bytes:
        """Prefix of the connections that keep a temporary queue in existence."""
        return self.prefix + b"queue/" + quoted(queue) + b"/here/"

    @property
    def all_unacked(self) -> bytes:
        """Prefix of the messages delivered to any connection and not acknowledged."""
        return self.prefix + b"held/"

    def unacked_of(self, connection: bytes) -> bytes:
        """Prefix of the messages delivered to a connection and not acknowledged."""
        return self.all_unacked + connection + b"/"

    def unacked(self, connection: bytes, queue: str) -> bytes:
        """Prefix of the unacknowledged messages of one queue and one connection."""
        return self.unacked_of(connection) + quoted(queue) + b"/"

    def fetched(self, connection: bytes, queue: str) -> bytes:
        """Prefix of the messages that a connection fetched one by one."""
        return self.prefix + b"got/" + connection + b"/" + quoted(queue) + b"/"

    @property
    def delayed(self) -> bytes:
        """Prefix of the messages to be delivered later. `recipes.delay_queue` sets the name."""
        return self.prefix + b"later/"

    def delayed_until(self, unix_ms: int, rank: bytes, queue: str) -> bytes:
        """Prefix of the messages of a queue and priority that are due at one time."""
        due = f"{unix_ms:0{TIME_DIGITS}x}".encode()
        # One byte precedes the queue. The rest of a longer rank is moved as a part of the ID.
        return self.delayed + due + rank[:1] + quoted(queue) + b"/" + rank[1:]

    def delayed_due_unix_ms(self, key: bytes) -> int:
        """Return when a message that is to be delivered later is due."""
        return int(key[len(self.delayed) :][:TIME_DIGITS], 16)

    def delayed_queue(self, key: bytes) -> str:
        """Return the queue of a message that is to be delivered later."""
        return unquoted(key[len(self.delayed) + TIME_DIGITS + 1 :].partition(b"/")[0])

    @property
    def mover(self) -> bytes:
        """The election of the connection that moves due messages; named by the same recipe."""
        return self.prefix + b"mover/"

    @property
    def all_listers(self) -> bytes:
        """Prefix of the workers that can list delayed tasks."""
        return self.prefix + b"lister/"

    def listers(self, group: str) -> bytes:
        """Prefix of those with one control exchange."""
        return self.all_listers + quoted(group) + b"/"

    def lister(self, group: str, queue: str, connection: bytes) -> bytes:
        """The key that exists while such a worker consumes a queue."""
        return self.listers(group) + quoted(queue) + b"/" + connection

    @property
    def unsent(self) -> bytes:
        """Prefix of the messages that count as sent, but are not yet in their queues."""
        return self.prefix + b"unsent/"

    @property
    def finisher(self) -> bytes:
        """The lock of the connection that publishes them if their sender has died."""
        return self.prefix + b"finisher"

    def worker(self, connection: bytes) -> bytes:
        """The key that exists while a connection consumes."""
        return self.prefix + b"worker/" + connection

    @property
    def holds(self) -> bytes:
        """Prefix of the reasons why no connection may consume; set by a copy or a restore."""
        return self.prefix + b"hold/"

    @property
    def revoked(self) -> bytes:
        """Prefix of the revocations."""
        return self.prefix + b"revoked/"

    @property
    def all_declared(self) -> bytes:
        """Prefix of the queues that were declared."""
        return self.prefix + b"known/"

    def declared(self, queue: str) -> bytes:
        """The key that exists if a queue was declared."""
        return self.all_declared + quoted(queue)

    def exchange(self, exchange: str) -> bytes:
        """The type of an exchange; its revision is that of the bindings."""
        return self.prefix + b"exchange/" + quoted(exchange)

    @property
    def all_bindings(self) -> bytes:
        """Prefix of the bindings of all exchanges."""
        return self.prefix + b"bind/"

    def bindings(self, exchange: str) -> bytes:
        """Prefix of the bindings of an exchange."""
        return self.all_bindings + quoted(exchange) + b"/"

    def queue_bindings(self, exchange: str, queue: str) -> bytes:
        """Prefix of the bindings of a queue to an exchange."""
        return self.bindings(exchange) + quoted(queue) + b"/"

    def binding(self, exchange: str, queue: str, key: str, connection: bytes = b"") -> bytes:
        """One binding; without `connection`, also the prefix of those that end with one."""
        return self.queue_bindings(exchange, queue) + quoted(key) + b"/" + connection


def priority_of(given: Any) -> int:
    """Return a priority as a number from 0 to 255; a missing or invalid one counts as 0."""
    try:
        return min(max(int(given), 0), AMQP_PRIORITY_MAX)
    except TypeError, ValueError, OverflowError:
        return 0


def rank_of(priority: object, *, lowest_first: bool = False) -> bytes:
    """Return the bytes by which messages are sorted: one digit for priorities up to 9."""
    number = priority_of(priority)
    if lowest_first:  # Redis has no higher ones
        return b"%d" % min(number, PRIORITY_MAX)
    if number > PRIORITY_MAX:
        return b".%02x" % (AMQP_PRIORITY_MAX - number)  # a dot sorts before all digits
    return b"%d" % (PRIORITY_MAX - number)
