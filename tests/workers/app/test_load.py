"""Finding an application and the modules its jobs stand in."""

import importlib
import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers import App
from coord.workers.app.load import load_app
from coord.workers.errors import AppNotFound

_number = itertools.count()
APP = "from coord.workers import App\n{} = App(include={})\n"
JOB = "from {package}.app import app\n@app.job\ndef {name}() -> None: ...\n"


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the folder of an importable package with a name of its own."""
    monkeypatch.syspath_prepend(str(tmp_path))
    folder = tmp_path / f"shop{next(_number)}"
    folder.mkdir()
    (folder / "__init__.py").touch()
    return folder


def write(package: Path, module: str, text: str) -> None:
    path = package / f"{module}.py"
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


def test_a_package_that_is_included_brings_all_its_jobs_but_tests_and_main(package: Path) -> None:
    name = package.name
    write(package, "app", APP.format("app", [name]))
    write(package, "mail", JOB.format(package=name, name="send"))
    write(package, "deep/reports", JOB.format(package=name, name="report"))
    for module in ("__main__", "test_mail", "conftest", "tests/test_all", "not-a-module"):
        write(package, module, "raise AssertionError('imported')\n")
    (package / "deep" / "__init__.py").touch()
    assert load_app(f"{name}.app:app").names == ("report", "send")


def test_modules_are_included_by_name_from_the_application_or_alongside_it(package: Path) -> None:
    name = package.name
    write(package, "app", APP.format("app", [f"{name}.mail"]))
    write(package, "mail", JOB.format(package=name, name="send"))
    write(package, "more", JOB.format(package=name, name="more"))
    assert load_app(f"{name}.app:app").names == ("send",)
    assert load_app(f"{name}.app:app", [f"{name}.more"]).names == ("more", "send")


def test_an_application_is_found_by_its_module_alone(package: Path) -> None:
    name = package.name
    write(package, "app", APP.format("jobs_of_the_shop", []) + "alias = jobs_of_the_shop\n")
    found = load_app(f"{name}.app")
    assert isinstance(found, App)
    assert load_app(name) is load_app(f"{name}.app.jobs_of_the_shop") is found


def test_the_error_for_zero_or_several_applications_lists_what_was_found(package: Path) -> None:
    name = package.name
    write(package, "two", APP.format("one", []) + "other = App()\n")
    write(package, "none", "send = print\n")
    with pytest.raises(AppNotFound, match=rf"2 Apps .*: {name}.two:one, {name}.two:other"):
        load_app(f"{name}.two")
    with pytest.raises(AppNotFound, match="there is no App; found: send"):
        load_app(f"{name}.none")


def test_a_module_that_is_missing_is_named(package: Path) -> None:
    write(package, "app", APP.format("app", ["no_such_module"]))
    with pytest.raises(AppNotFound, match="no_such_module"):
        load_app(f"{package.name}.app")


@pytest.mark.parametrize("include", [[""], [1], [None]])
def test_including_a_non_module_is_rejected(include: list[str]) -> None:
    with pytest.raises(Misuse, match="must be module names"):
        App(include=include)


def test_one_module_may_be_included_as_a_text() -> None:
    assert App(include="shop.mail").include == ("shop.mail",)


def test_an_application_in_another_module_is_named(package: Path) -> None:
    name = package.name
    write(package, "extensions", APP.format("jobs", []))
    write(package, "wsgi", f"import {name}.extensions\n")
    with pytest.raises(AppNotFound, match=rf"make {name}.wsgi import .*{name}.extensions:jobs$"):
        load_app(f"{name}.wsgi")


def test_a_program_finds_an_included_job_by_its_name(package: Path) -> None:
    name = package.name
    write(package, "app", APP.format("app", [f"{name}.mail"]))
    write(package, "mail", JOB.format(package=name, name="send"))
    assert importlib.import_module(f"{name}.app").app.job_type("send").name == "send"


def test_in_a_django_project_its_application_is_named(
    package: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(package.parent)
    Path("manage.py").touch()
    with pytest.raises(AppNotFound, match=r"no App; .* use coord.django.backends:default$"):
        load_app(package.name)


def test_the_error_for_missing_django_settings_explains_how_to_set_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pytest.importorskip("django")
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    command = [sys.executable, "-m", "coord.cli", "diff", "-A", "coord.django.backends:default"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "set DJANGO_SETTINGS_MODULE as your manage.py does" in done.stderr
    assert "Traceback" not in done.stderr
