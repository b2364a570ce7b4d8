"""An elected build through s3fs, in moto's server for the protocol of S3."""

import hashlib
import os

import pytest
import s3fs

from coord.recipes import BlobStore, Build
from coord.testing.local import LocalCluster, in_loop
from tests.web.services.test_s3 import s3 as s3

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")


@in_loop
async def test_the_next_builder_ends_the_upload_of_a_killed_one(s3, tmp_path):
    system = s3fs.S3FileSystem(**s3)
    stem = f"builds/build-{hashlib.sha256(b'b/').hexdigest()[:24]}"
    others = [f"{stem}-999999-of-a-later-leader", "builds/of-another-program"]
    for key in (f"{stem}-1-killed", *others):
        system.call_s3("create_multipart_upload", Bucket="bucket", Key=key)
    (tmp_path / "new").mkdir()
    (tmp_path / "new" / "part").write_bytes(content := os.urandom(6_000_000))
    build = Build(LocalCluster().client(), "b/", blobs=BlobStore("s3://bucket/builds", **s3))
    await build.take_part(None, lambda _: tmp_path / "new", into=tmp_path / "copy")
    assert (tmp_path / "copy" / "part").read_bytes() == content
    # All of moto's servers in one process share their buckets.
    uploads = [each["Key"] for each in system.list_multipart_uploads("bucket")]
    assert sorted(key for key in uploads if key.startswith("builds/")) == others
