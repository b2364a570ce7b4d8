"""Libraries are recognised outside the environment's own folder."""

import site
from unittest.mock import Mock

import pytest

from coord.workers.child.installed_code import is_installed


@pytest.mark.parametrize(
    ("filename", "module", "expected"),
    [
        ("target/pool/tasks.py", "pool.tasks", True),
        ("target/six.py", "six", True),
        ("target/helpers.py", "helpers", False),
        ("target/shop/mail.py", "shop.mail", False),
        ("user/redis/client.py", "redis.client", True),
    ],
)
def test_installed_files_are_libraries(tmp_path, monkeypatch, filename, module, expected):
    metadata = tmp_path / "target" / "pool-1.0.dist-info"
    metadata.mkdir(parents=True)
    (metadata / "RECORD").write_text("pool/tasks.py,sha256=a/b,1\nsix.py,,\nshop/mail.py,,\n")
    monkeypatch.syspath_prepend(tmp_path / "target")
    monkeypatch.setattr(site, "USER_SITE", str(tmp_path / "user"))
    frame = Mock(f_globals={"__name__": module}, f_code=Mock(co_filename=str(tmp_path / filename)))
    assert is_installed(frame, "shop.jobs") is expected
