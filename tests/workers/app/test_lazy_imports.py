"""An application behaves the same with lazy imports as without."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers import Job, JobStore
from coord.workers.testing.running_worker import result, working
from tests.waiting import TIMEOUT_S, until_async

pytestmark = [pytest.mark.integration, pytest.mark.real_start]

BASE = "from coord.workers import App\napp = App()\n"
LOAD = "from coord.workers.app.load import load_app; print(*load_app('shop').names)"
LOUD = "raise SystemExit('a library was imported')\n"


def job(name: str, imports: str = "") -> str:
    return f"{imports}\nfrom base import app\n@app.job\ndef {name}() -> None: ...\n"


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def installed(*files: str) -> dict[str, str]:
    """Return the record that `pip install --target .` leaves for some files."""
    return {"library-1.dist-info/RECORD": "".join(f"{file},,\n" for file in files)}


def run(folder: Path, source: str, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *options, "-c", source]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )


@pytest.mark.parametrize(("lazy", "options"), [("lazy ", ()), ("", ("-Xlazy_imports=all",))])
def test_own_modules_are_imported_and_libraries_stay_lazy(tmp_path, lazy, options):
    imports = (
        "from base import app", "from mail import send", "import tasks.first",
        "import tasks.second", "import library", "from absent import thing",
        "from folder import thing as other", "import acme.library", "from acme import own",
        "import optional",
    )  # fmt: skip
    write(tmp_path, {
        "base.py": BASE,
        "shop.py": "".join(f"{lazy}{line}\n" for line in imports),
        "mail.py": job("send", f"{lazy}import indirect as other_name"),
        "indirect.py": job("indirect", f"{lazy}import mail"),
        "tasks/__init__.py": "",
        "tasks/first.py": job("first", f"{lazy}from . import relative"),
        "tasks/second.py": job("second"),
        "tasks/relative.py": job("relative"),
        "tasks/unused.py": job("unused"),
        "acme/own.py": job("in_namespace"),
        "folder/settings.conf": "",
        "optional.py": job("optional", "import not_installed\nnot_installed.use()"),
        "library.py": LOUD,
    } | installed("library.py"))  # fmt: skip
    loaded = run(tmp_path, LOAD, *options)
    assert loaded.stdout == "first in_namespace indirect relative second send\n", loaded.stderr
    assert loaded.stderr.count("No module named 'not_installed'") == 1
    assert "a library was imported" not in loaded.stderr


@pytest.mark.parametrize(
    ("statement", "error"),
    [
        ("import typo", "SyntaxError"),
        ("from tasks import missing", "AppNotFound: shop: cannot import name 'missing'"),
        ("import tasks.missing", "AppNotFound: shop: No module named 'tasks.missing'"),
    ],
)
def test_a_broken_lazy_import_of_an_own_module_fails_the_load(tmp_path, statement, error):
    files = {"shop.py": f"{BASE}lazy {statement}", "typo.py": "(", "tasks/__init__.py": ""}
    write(tmp_path, files)
    assert error in run(tmp_path, LOAD).stderr.splitlines()[-1]


GUARDED = "try: import absent\nexcept ImportError as error: "
UNAVAILABLE = {
    "advice": GUARDED + "raise ImportError('install the extra') from error",
    "own_error": GUARDED + "raise RuntimeError('install the extra') from None",
    "platform": "raise ImportError('only for Windows')",
    "no_driver": "import needs_driver",
    "no_extension": "import extension",
    "no_variable": "import os; os.environ['A_VARIABLE_THAT_IS_NOT_SET']",
    "no_file": "open('weights.bin')",
    "empty_settings": "import json; json.loads('')",
    "older_library": "from json import missing",
    "exits": "raise SystemExit('no GPU')",
}
BROKEN = {
    "typo_in_fallback": (GUARDED + "import typo", "SyntaxError"),
    "removed_name": ("from shop import missing", "cannot import name 'missing'"),
    "relative": ("from .. import other", "attempted relative import"),
    "loaded_by_library": ("import loads_plugin", "SyntaxError"),
}
LIBRARIES = {
    "needs_driver.py": "raise OSError('no driver')",
    "extension.so": "not a shared library",
    "loads_plugin.py": "import plugin",
}


def test_optional_modules_that_cannot_work_on_this_machine_stop_nothing(tmp_path):
    files = {f"{name}.py": source for name, source in UNAVAILABLE.items()}
    files |= {"base.py": BASE, "shop.py": job("send", f"lazy import {', '.join(UNAVAILABLE)}")}
    write(tmp_path, files | LIBRARIES | installed(*LIBRARIES))
    loaded = run(tmp_path, LOAD)
    assert loaded.stdout == "send\n", loaded.stderr
    assert sorted(re.findall(r"import of (\w+) will fail", loaded.stderr)) == sorted(UNAVAILABLE)


@pytest.mark.parametrize(("source", "error"), BROKEN.values(), ids=BROKEN)
def test_a_bug_does_not_count_as_an_unavailable_library(tmp_path, source, error):
    files = {"shop.py": f"{BASE}lazy import mail", "mail.py": source}
    files |= {"typo.py": "(", "plugin.py": "("}
    write(tmp_path, files | LIBRARIES | installed(*LIBRARIES))
    loaded = run(tmp_path, LOAD)
    assert loaded.returncode
    assert error in loaded.stderr
    assert "will fail when it is used" not in loaded.stderr


def test_an_installed_application_counts_as_own(tmp_path):
    files = {
        "base.py": BASE,
        "shop/__init__.py": "lazy from base import app\nlazy from . import mail",
        "shop/mail.py": job("send"),
    }
    write(tmp_path, files | installed(*files))
    assert run(tmp_path, LOAD).stdout == "send\n"


def test_signals_of_lazily_imported_helpers_are_known_without_loading_libraries(tmp_path):
    write(tmp_path, {
        "shop.py": "lazy import parts.waits, library\n"
        "def order(flow): parts.waits.approve(flow); flow.step(library.call)",
        "parts/__init__.py": "lazy from . import waits",
        "parts/waits.py": "lazy from names import NAME\ndef approve(flow): flow.wait(NAME)",
        "names.py": "NAME = 'approved'",
        "library.py": LOUD,
    } | installed("library.py"))  # fmt: skip
    source = (
        "import shop; from coord.workers.flows.foreseen_waits import signal_names;"
        " print(signal_names(shop.order, 'shop'))"
    )
    assert run(tmp_path, source).stdout == "{'approved'}\n"


SHOP = """
lazy import carrier
lazy import labels
from coord.workers import App, Flow, StepFailed
app = App()
def ship(): carrier.ship()
def print_label(): return labels.Label("L7")
STEPS = {"label": print_label}  # no analysis of the function finds this one
@app.job
def fulfil(flow: Flow) -> str:
    label = flow.step(STEPS["label"])
    try:
        flow.options(max_attempts=1).step(ship)
    except carrier.AlreadyShipped:
        outcome = "shipped"
    except StepFailed:
        outcome = "refunded"
    open("waiting", "w").close()
    flow.wait("closing")
    return f"{outcome} {label.code}"
"""


@in_loop
async def test_a_replay_in_a_new_process_has_the_classes_of_lazy_libraries(tmp_path, monkeypatch):
    libraries = {
        "carrier.py": "lazy from carrier_errors import AlreadyShipped\n"
        "def ship(): raise AlreadyShipped",
        "carrier_errors.py": "class AlreadyShipped(Exception): ...",
        "labels.py": "from dataclasses import dataclass\n@dataclass\nclass Label: code: str",
    }
    write(tmp_path, {"shop.py": SHOP} | libraries | installed(*libraries))
    monkeypatch.chdir(tmp_path)
    store = JobStore(LocalCluster().client())
    job_id = await store.enqueue("default", Job("fulfil"))
    async with working(store.client, "shop:app") as worker:
        await until_async(lambda: worker.tally.snoozed or worker.tally.dead)
        assert (tmp_path / "waiting").exists()
    async with working(store.client, "shop:app") as worker:
        await store.signal(job_id, "closing", None)
        assert result(await store.wait(job_id)) == "shipped L7"
