"""Large values through s3fs, in moto's server for the protocol of S3."""

import gc
import os
import urllib.request

import pytest
import s3fs
from moto.server import ThreadedMotoServer

from coord.recipes import BlobStore
from coord.testing.local_cluster import free_base_port
from coord.workers import (
    App,
    JobFailed,
    Kit,
    LargeValues,
    StorageMisconfigured,
    StorageUnavailable,
    Undecodable,
)

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")


@pytest.fixture(scope="module")
def s3():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
        urllib.request.urlopen(urllib.request.Request(f"{url}/bucket", method="PUT")).close()
        yield {"endpoint_url": url, "key": "test", "secret": "test"}
        server.stop()


def test_arguments_and_results_pass_through_and_are_deleted_by_age(s3):
    codec, value = LargeValues("s3://bucket/jobs", **s3), os.urandom(3_000_000)
    app = App(codecs=[codec])
    echo = app.job(name="echo")(lambda data: data)
    with Kit(app):
        assert echo.enqueue(value).result() == value
    reference = codec.encode(value, b"")
    assert (codec.delete_older(days=1), codec.delete_older(days=0)) == (0, 2)
    with pytest.raises(Undecodable, match="has been deleted"):
        codec.decode(reference, b"")


def test_a_blob_is_written_and_read_in_parts(s3):
    store, part = (
        BlobStore("s3://bucket/blobs", default_block_size=5 << 20, **s3),
        os.urandom(4 << 20),
    )
    assert list(store.chunks(store.put("index", [part] * 3))) == [part] * 3


def failing_source(size_bytes, error_class):
    yield bytes(size_bytes)
    raise error_class("the source has failed")


@pytest.mark.parametrize("size_bytes", [0, 3, 6 << 20])
@pytest.mark.parametrize(
    ("error_class", "raised"), [(OSError, StorageUnavailable), (SystemExit, SystemExit)]
)
def test_a_failed_upload_leaves_the_earlier_blob(s3, size_bytes, error_class, raised):
    store = BlobStore("s3://bucket/failed", default_block_size=5 << 20, **s3)
    earlier = store.put("model", [b"earlier"])
    for name in ("model", "new"):
        with pytest.raises(raised, match="the source has failed"):
            store.put(name, failing_source(size_bytes, error_class))
    gc.collect()
    assert store.read(earlier) == b"earlier"
    bucket = s3fs.S3FileSystem(use_listings_cache=False, **s3)
    assert not bucket.exists("bucket/failed/new")
    assert "Uploads" not in bucket.call_s3(
        "list_multipart_uploads", Bucket="bucket", Prefix="failed"
    )


def test_an_upload_that_cannot_be_aborted_leaves_the_earlier_blob(s3, monkeypatch):
    def refuse(*_):
        raise PermissionError("access denied")

    monkeypatch.setattr(s3fs.S3File, "discard", refuse)
    store = BlobStore("s3://bucket/unaborted", default_block_size=5 << 20, **s3)
    earlier = store.put("model", [b"earlier"])
    with pytest.raises(StorageUnavailable, match="the source has failed"):
        store.put("model", failing_source(6 << 20, OSError))
    gc.collect()
    assert store.read(earlier) == b"earlier"


def test_a_forked_process_opens_its_own_file_system(s3, start, tmp_path):
    script = f"""if True:
        import os
        from coord.workers import LargeValues
        codec = LargeValues("s3://bucket/forks", above_bytes=0, **{s3!r})
        before = codec.encode(b"value", b"")
        if os.fork():
            raise SystemExit(os.wait()[1] != 0)
        os._exit(codec.encode(codec.decode(before, b""), b"") != before)
    """
    assert start("-c", script, AWS_EC2_METADATA_DISABLED="true").wait(120) == 0, (
        tmp_path / "log"
    ).read_text()


@pytest.mark.parametrize(("bucket", "more"), [("misspelt", {}), ("bucket", {"regoin": "x"})])
def test_a_permanent_error_fails_the_job(s3, bucket, more):
    app = App(codecs=[LargeValues(f"s3://{bucket}/wrong", **s3, **more)])
    job = app.job(name="large", max_attempts=1)(lambda: "x" * 300_000)
    with Kit(app), pytest.raises(JobFailed, match=StorageMisconfigured.__name__):
        job.enqueue().result()


def test_a_server_that_is_down_is_an_outage(s3):
    down = {
        "endpoint_url": f"http://127.0.0.1:{free_base_port(1)}",
        "config_kwargs": {"retries": {"max_attempts": 0}},
    }
    with pytest.raises(StorageUnavailable) as raised:
        BlobStore("s3://bucket/jobs", **s3 | down).write("value", [b""])
    assert raised.type is StorageUnavailable
