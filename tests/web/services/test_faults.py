"""An error is never an empty answer: each call to another service meets each kind of fault.

A call must raise after a refusal, a time-out and an error of the server. Of an answer in pages, it
must give the whole. The services are moto's S3 behind a filter, PostgreSQL, and a member of coord
as the broker of kombu and Celery.
"""

import logging
import threading
import uuid
from contextlib import ExitStack, closing, contextmanager, suppress
from unittest.mock import patch

import fsspec
import psycopg
import pytest
from celery import Celery
from kombu.exceptions import OperationalError
from moto.server import create_backend_app
from werkzeug.serving import make_server

from coord.backup.archive import Archive
from coord.backup.description import Record
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, error_from
from coord.recipes import BlobStore
from coord.recipes.errors import Undecodable
from coord.workers import Relay, StorageUnavailable
from coord.workers.outbox.databases import connector
from tests import shifted_clock
from tests.web.outbox_shop import Shop

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning"),
]
FAULTS = ("refusal", "time-out", "server error", "pages")
ITEMS = 5  # pages have two


class Bucket:
    """Objects named by `names`, behind a filter that can answer in place of moto."""

    def __init__(self, stack):
        self._moto = create_backend_app("s3")
        self._fault, self._passes, self._over = "", 0, threading.Event()
        self.requests = []
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        server = make_server("127.0.0.1", 0, self._answer, threaded=True)
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        stack.callback(self._over.set)
        self.options = {"endpoint_url": f"http://127.0.0.1:{server.port}", "key": "k"}
        self.options |= {"secret": "s", "config_kwargs": {"retries": {"max_attempts": 0}}}
        stack.enter_context(patch.dict("os.environ", AWS_EC2_METADATA_DISABLED="true"))
        stack.enter_context(patch.dict(fsspec.config.conf, s3=self.options))
        stack.enter_context(patch("s3fs.S3FileSystem.retries", 1))
        self.system = fsspec.filesystem("s3")
        self.system.mkdir("faults")

    def fill(self):
        self._fault = ""
        self.url = f"s3://faults/{uuid.uuid4().hex}"
        self.store, self.names = BlobStore(self.url), [str(Record(1, n)) for n in range(ITEMS)]
        self.blob, *_ = [self.store.put(name, [b"value"]) for name in self.names]

    def left(self):
        return sorted(set(self.store.names()) - {"coord-values"})

    @contextmanager
    def failing(self, fault, passes=0):
        """Answer so from the request after `passes` on."""
        self._fault, self._passes, self.requests = fault, passes, []
        limit = {"read_timeout": 0.05 if fault == "time-out" else 60}
        with patch.dict(self.options, config_kwargs=self.options["config_kwargs"] | limit):
            self.store = BlobStore(self.url)
            yield
        self._fault = ""

    def _answer(self, request, start):
        self.requests.append(request["REQUEST_METHOD"])
        fault, query = self._fault, request["QUERY_STRING"]
        if fault and "list-type" in query and "max-keys" not in query:
            request["QUERY_STRING"] += "&max-keys=2"
        if fault in ("", "pages") or len(self.requests) <= self._passes:
            return self._moto(request, start)
        if fault == "deleted" and self.blob.name in request["PATH_INFO"]:
            # As SeaweedFS, which checks a condition before it looks for the object.
            is_changed = "HTTP_IF_MATCH" in request
            start("412 Precondition Failed" if is_changed else "404 Not Found", [])
            code = "PreconditionFailed" if is_changed else "NoSuchKey"
            body = f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode()
            return [] if request["REQUEST_METHOD"] == "HEAD" else [body]
        if fault == "deleted":
            return self._moto(request, start)
        if fault == "time-out":
            self._over.wait(60)
        request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))
        if fault == "kept" and "delete" in query:  # S3 answers 200, and lists what it has kept
            key = f"{self.url.rpartition('/')[2]}/{self.names[0]}"
            start("200 OK", [])
            return [f"<DeleteResult><Error><Key>{key}</Key></Error></DeleteResult>".encode()]
        if fault == "no batches" and "delete" not in query:
            return self._moto(request, start)
        is_refused = fault in ("refusal", "kept")
        code = "SignatureDoesNotMatch" if is_refused else "InternalError"
        start("403 Forbidden" if is_refused else "500 Internal Server Error", [])
        return [f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode()]


class Database:
    """Committed rows of an outbox in PostgreSQL."""

    def __init__(self, stack, url, endpoints):
        self._stack, self._url, self._endpoints = stack, url, endpoints
        self._owner = stack.enter_context(psycopg.connect(url, autocommit=True))
        self._user = f"u{uuid.uuid4().hex}"
        self._owner.execute(f"CREATE USER {self._user}")
        self._owner.execute(f"ALTER USER {self._user} SET lock_timeout = '50ms'")
        self.url = url.replace("test@", f"{self._user}@")

    def fill(self):
        self.shop = shop = Shop(self._url, self._endpoints)
        self._stack.enter_context(shop.app)
        self._table, self.relay = shop.outbox.table.name, Relay(shop.outbox, self.url)
        self._owner.execute(f"GRANT ALL ON {self._table} TO {self._user}")
        self.rows = [shop.outbox.add(self._owner, shop.ship.call(n)) for n in range(ITEMS)]

    def add(self):
        with closing(connector(self.url)()) as connection:
            return bool(self.shop.outbox.add(connection, self.shop.ship.call(0)).id)

    @contextmanager
    def failing(self, fault):
        table, undo = self._table, self._owner.execute
        with patch("coord.workers.outbox.relay.BATCH_ROWS", 2), psycopg.connect(self._url) as other:
            if fault == "refusal":
                self._owner.execute(f"REVOKE ALL ON {table} FROM {self._user}")
            elif fault == "time-out":
                other.execute(f"LOCK {table}")
            elif fault == "server error":
                self._owner.execute(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY")
                self._owner.execute(f"CREATE POLICY broken ON {table} USING (1 / attempts = 1)")
            yield
        undo(f"GRANT ALL ON {table} TO {self._user}")
        undo(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")


class Broker:
    """Tasks that wait, and their results, in a member whose answers the client replaces."""

    def __init__(self, stack, endpoints):
        self._stack, self._url = stack, endpoints.replace("tcp://", "coord://")

    def fill(self):
        url = f"{self._url}/{uuid.uuid4().hex}"
        self.app = app = Celery(broker=url, backend=url, set_as_current=False)
        self._stack.enter_context(app)
        app.conf.update(task_publish_retry=False, result_backend_always_retry=False)
        app.conf.broker_transport_options = {"purge_scheduled": True, "max_retries": 0}
        self.channel = self._stack.enter_context(app.connection()).default_channel
        sent = (app.send_task("f", countdown=600 * (n > 0), ignore_result=True) for n in range(6))
        self.ids = [each.id for each in sent][:ITEMS]
        for each in self.ids:
            app.backend.store_result(each, 1, "SUCCESS")
        app.GroupResult("group", [app.AsyncResult(each) for each in self.ids]).save(app.backend)

    @contextmanager
    def failing(self, fault):
        code = {
            "refusal": ErrorCode.PERMISSION_DENIED,
            "time-out": ErrorCode.TIMED_OUT,
            "server error": ErrorCode.NO_SPACE,
        }.get(fault)

        async def fail(*_, **__):
            raise error_from(code)

        with ExitStack() as stack:
            stack.enter_context(patch("coord.celery.outage_retries.RECORDING_S", 0))
            stack.enter_context(patch("coord.celery.prefix_reads.PAGE_KEYS", 2))
            stack.enter_context(patch("coord.recipes.parts.paging.READS_MAX", 2))
            if code is not None:
                stack.enter_context(patch.multiple(Client, get=fail, txn=fail, delete=fail))
            yield


# Each call tells whether its answer is whole.
CALLS = {
    ("bucket", StorageUnavailable): {
        "list": lambda it: it.left() == it.names,
        "list a backup": lambda it: len(Archive(it.url).listing().stored) == ITEMS,
        "read": lambda it: it.store.read(it.blob) == b"value",
        "read in parts": lambda it: list(it.store.chunks(it.blob)) == [b"value"],
        "read unchecked": lambda it: it.store.read_unchecked(it.blob.name) == b"value",
        "write": lambda it: it.store.put("new", [b"new"]).size_bytes == 3,
        "delete": lambda it: it.store.delete(it.names) or it.left() == [],
        "delete where": lambda it: it.store.delete_where(it.names.__contains__) == ITEMS,
        "delete by age": lambda it: it.store.delete_where(bool, before_unix_s=1e12) == ITEMS + 1,
        "abort uploads": lambda it: it.store._abort_uploads("", bool) is None,
    },
    ("database", (psycopg.Error, CoordError)): {
        "add": lambda it: it.add(),
        "read a row back": lambda it: bool(it.rows[0].enqueue(it.url).id),
        "relay": lambda it: it.relay.run_once() == ITEMS,
        "count": lambda it: [each.rows for each in it.relay.waiting()] == [ITEMS],
    },
    ("broker", (CoordError, OperationalError)): {
        "send": lambda it: bool(it.app.send_task("f", ignore_result=True).id),
        "revoke": lambda it: it.app.control.revoke(it.ids) is None,
        "size": lambda it: it.channel.queue_declare("celery", passive=True).message_count == 1,
        "get": lambda it: it.channel.basic_get("celery") is not None,
        "purge": lambda it: it.channel.queue_purge("celery") == ITEMS + 1,
        "state": lambda it: it.app.AsyncResult(it.ids[0]).state == "SUCCESS",
        "states": lambda it: all(it.app.backend.mget(map(it.app.backend.get_key_for_task, it.ids))),
        "store a result": lambda it: it.app.backend.store_result("new", 1, "SUCCESS") == 1,
        "group": lambda it: len(it.app.backend.restore_group("group", cache=False)) == ITEMS,
    },
}


@pytest.fixture(scope="module")
def bucket():
    with ExitStack() as stack:
        yield Bucket(stack)


@pytest.fixture
def database(server, endpoints):
    with ExitStack() as stack:
        yield Database(stack, server("postgresql").url, endpoints)


@pytest.fixture
def broker(endpoints):
    with ExitStack() as stack:
        yield Broker(stack, endpoints)


@pytest.mark.parametrize(
    ("kind", "errors", "call"),
    [
        pytest.param(kind, errors, call, id=f"{kind}: {name}")
        for (kind, errors), calls in CALLS.items()
        for name, call in calls.items()
    ],
)
def test_a_call_raises_or_gives_the_whole_answer(request, kind, errors, call):
    if kind == "database":
        shifted_clock.skip_if_shifted(shifted_clock.POSTGRES)
    service = request.getfixturevalue(kind)
    service.fill()
    for fault in FAULTS:
        with service.failing(fault):
            if fault == "pages":
                assert call(service)
            else:
                with pytest.raises(errors):
                    call(service)


@pytest.mark.parametrize("fault", FAULTS[:3])
def test_a_fault_on_a_later_page_gives_no_part_of_a_listing(bucket, fault):
    bucket.fill()
    with bucket.failing(fault, passes=1), pytest.raises(StorageUnavailable):
        bucket.store.names()


@pytest.mark.parametrize("passes", [0, 1])
def test_an_object_that_a_merge_deletes_while_it_is_read_is_missing(bucket, passes):
    bucket.fill()
    with bucket.failing("deleted", passes), suppress(Undecodable):
        assert bucket.store.read_unchecked(bucket.blob.name) == b"value"


def test_a_wrong_secret_and_a_missing_bucket_are_named_and_a_new_folder_is_empty(bucket):
    bucket.fill()
    with bucket.failing("refusal"), pytest.raises(StorageUnavailable, match="SignatureDoesNot"):
        Archive(bucket.url).listing()
    with pytest.raises(StorageUnavailable, match="NoSuchBucket"):
        Archive("s3://misspelt/backup").listing()
    assert BlobStore("s3://faults/new").names() == []


def test_deletes_go_in_a_batch_whose_failure_is_not_overlooked(bucket):
    bucket.fill()
    with bucket.failing("kept"), pytest.raises(StorageUnavailable):
        bucket.store.delete(bucket.names)
    with bucket.failing("no batches"):
        bucket.store.delete(bucket.names[:2])
    with bucket.failing(""):
        bucket.store.delete(bucket.names[2:])
    assert (bucket.requests[:], bucket.left()) == (["POST"], [])


def test_another_file_system_does_not_hide_an_error_either():
    store = BlobStore(f"memory://{uuid.uuid4().hex}")
    assert store.names() == []
    denied = patch("fsspec.implementations.memory.MemoryFileSystem.ls", side_effect=PermissionError)
    with denied, pytest.raises(StorageUnavailable, match="PermissionError"):
        store.names()
