"""Libraries are recognised outside the environment's own folder."""

import importlib
import site
import sys
from unittest.mock import Mock

import pytest

from coord.workers import App, Flow, Kit
from coord.workers.flows.source import is_installed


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


@pytest.mark.parametrize(
    ("package", "is_recorded", "ledger"),
    [("carrier_sdk", True, []), ("carrier_errors", False, ["refunded"])],
)
def test_the_error_of_a_library_undoes_nothing_wherever_it_is_installed(
    tmp_path, monkeypatch, package, is_recorded, ledger
):
    (tmp_path / f"{package}.py").write_text("class Rejected(Exception): pass\n")
    if is_recorded:
        (tmp_path / "carrier-1.0.dist-info").mkdir()
        (tmp_path / "carrier-1.0.dist-info" / "RECORD").write_text(f"{package}.py,,\n")
    monkeypatch.syspath_prepend(tmp_path)
    error = importlib.import_module(package).Rejected
    monkeypatch.setitem(sys.modules, package, sys.modules.pop(package))
    app = App()
    booked = []

    def book(line: str) -> None:
        booked.append(line)

    def ship() -> None:
        raise error

    @app.job(max_attempts=2)
    def order(flow: Flow) -> None:
        flow.undo(book, "refunded")
        flow.step(ship)

    with Kit(app, check_failures=False, check_flows=False) as kit:
        order.enqueue()
        kit.advance(seconds=10)
    assert booked == ledger
