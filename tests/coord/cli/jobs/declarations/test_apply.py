"""`coord apply`, `diff` and `export`, and the declarations and the space that commands share."""

import asyncio
import contextlib
import json
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from coord.cli.main import main
from coord.cli.recipes.connection import AioConnector
from coord.testing.local import LocalCluster
from coord.workers import Kit
from coord.workers.app.load import load_app

PAGE = Path(__file__).parents[5] / "docs" / "jobs" / "apply.md"
SHOP = PAGE.read_text().split("```yaml\n")[1].split("```")[0]
CODE = """
import contextlib
from coord.testing.local import LocalCluster
from coord.workers import App, Limit
app = App(space=%r, connect=lambda: contextlib.nullcontext(LocalCluster().client()))
@app.job(queue="push", max_attempts=1, limits=("provider",))
def push(text: str = "hello", audience: str = "everyone") -> None: ...
@app.job
def sweep(**anything) -> None: ...
def declare():
    app.schedule("morning", "0 8 * * *", push.call())
    app.limits.set("provider", Limit(3))
"""


class Commands:
    def __init__(self):
        self.cluster = LocalCluster()

    def __call__(self, *args, code=0):
        connector = AioConnector(lambda *_: contextlib.nullcontext(self.cluster.client()))
        try:
            result = CliRunner().invoke(main, args, obj=connector, catch_exceptions=False)
        finally:
            if module := sys.modules.pop("applied", None):
                module.app.close()
        assert result.exit_code == code, result.output
        return result.stdout if code == 0 else result.output

    def json(self, *args):
        return json.loads(self(*args, "-w", "json"))

    def stored(self, prefix):
        return asyncio.run(self.cluster.client().get(prefix, prefix=True)).kvs

    def had_a_worker(self):
        """Store what remains of a worker that has ended."""
        with Kit(load_app("applied")) as kit:
            kit.run()
            (kv,) = kit.client.get("coord/application/", prefix=True).kvs
        asyncio.run(self.cluster.client().put(kv.key, kv.value))


@pytest.fixture
def coord(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    Path("shop.yaml").write_text(SHOP)
    Path("applied.py").write_text(CODE % "coord/")
    return Commands()


def test_the_session_of_the_manual(coord):
    assert "4 to add" in coord("diff", "shop.yaml", code=1)
    assert not coord.stored("coord/")
    coord("apply", "shop.yaml")
    coord("schedule", "set", "morning", "--cron", "0 10 * * *")
    assert "(edited)" in coord("schedule", "list")
    assert "edited: cron" in coord("diff", "shop.yaml")
    Path("shop.yaml").write_text(SHOP.replace("Good morning", "Hello"))
    assert f"$ coord apply shop.yaml\n{coord('apply', 'shop.yaml')}```" in PAGE.read_text()
    Path("shop.yaml").write_text(SHOP.replace("0 8", "0 9"))
    assert "conflict: cron" in coord("apply", "shop.yaml", code=1)
    assert "conflict: cron" in coord("schedule", "show", "morning")
    coord("apply", "shop.yaml", "--overwrite")
    assert coord.json("schedule", "show", "morning")["rule"]["line"] == "0 9 * * *"


def test_only_entries_dropped_from_their_source_are_removed_after_confirmation(coord):
    coord("apply", "shop.yaml")
    Path("other.toml").write_text('[[schedules]]\nname = "sweep"\nevery = "15m"\njob = "sweep"')
    assert "taken over from the source shop" in coord("apply", "other.toml")
    Path("shop.yaml").write_text("source: shop\nschedules: {}")
    assert "0 removed" in coord("apply", "shop.yaml", "--no-prune")
    assert "remove schedule morning, gate campaign, limit" in coord("apply", "shop.yaml", code=2)
    coord("apply", "shop.yaml", "--yes")
    assert coord.json("export") == {
        "schedules": {"sweep": {"every": "15m", "job": "sweep"}}, "gates": {}, "limits": {},
    }  # fmt: skip


@pytest.mark.parametrize("form", ["yaml", "toml", "json"])
def test_applying_an_export_changes_no_schedule(coord, form):
    coord.had_a_worker()
    coord("apply", "shop.yaml")
    words = ("--title", "=Grüße", "--description", "Approved:\n ticket 4711 ")
    coord("schedule", "set", "morning", *words, "--jitter", "90s", "--overlap", "queue")
    coord("schedule", "skip", "morning")
    for name in ("held", "resting"):
        coord("schedule", "set", name, "--cron", "0 9 * * 1-5", "--job", "push", "text=007", *words)
    coord("schedule", "pause", "held")
    coord("schedule", "pause", "resting", "--until", "2099-01-01")
    before = coord.stored("coord/schedule/")
    coord("export", file := f"all.{form}")
    assert "0 added, 0 changed, 0 removed" in coord("apply", file)
    assert coord.stored("coord/schedule/") == before


def test_an_export_keeps_the_time_for_retries_of_a_call(coord):
    entry = {"cron": "0 9 * * *", "job": "push", "retry_for": "6h"}
    Path("own.json").write_text(json.dumps({"schedules": {"own": entry}}))
    coord("apply", "own.json")
    assert coord.json("export")["schedules"] == {"own": entry}
    Path("own.json").write_text(json.dumps({"schedules": {"own": entry | {"max_attempts": 3}}}))
    assert "and max_attempts are mutually exclusive" in coord("apply", "own.json", code=2)


@pytest.mark.parametrize("form", ["yaml", "toml", "json"])
def test_an_export_gives_the_same_elsewhere_and_its_faults_have_lines(coord, form):
    Path("n.yaml").write_text("name: n\nstages: [{name: s, jobs: [{name: push, max_attempts: 5}]}]")
    odd = {"id": 2**63 + 1, "wait_ms": "1e3", "no": "no", "a.b": [1.0, {"ü": '"\n'}]}
    coord.had_a_worker()
    coord("apply", "shop.yaml")
    coord("schedule", "set", "n", "--at", "2099-01-01", "--pipeline", "n.yaml")
    coord("schedule", "set", "sweep", "--json", json.dumps(odd), "--anchor", "2020-01-01T17:00")
    coord("export", file := f"all.{form}")
    assert "5 unchanged" in coord("diff", file)
    (other := Commands()).had_a_worker()
    other("apply", file)
    assert other.json("export") == coord.json("export")
    text = Path(file).read_text()
    Path(file).write_text(text.replace("Europe/Berlin", "Europe/Bern"))
    line = text.partition("Europe/Berlin")[0].count("\n") + 1
    assert f"{file}, line {line}: " in other("apply", file, code=2)


@pytest.mark.parametrize(
    "saved",
    [
        SHOP.replace("\n", "\r\n").encode("utf-16"),
        f"---\n{SHOP}---\n".encode("utf-8-sig"),
        SHOP.replace("max_a", "Max-A")
        .replace("gates", "GATES")
        .replace("type: s", "Type: S")
        .encode(),
        f"description: a\nx-a: &a {{job: sweep}}\n{SHOP.replace('job: sweep', '<<: *a')}".encode(),
        SHOP.replace(": shop", ": Shop")
        .replace("Europe/B", "europe/b")
        .replace("100", "'100'")
        .encode(),
    ],
    ids=["windows", "markers", "case", "anchors", "values"],
)
def test_a_file_means_the_same_however_it_is_saved(coord, saved):
    coord("apply", "shop.yaml")
    Path("SHOP.YML").write_bytes(saved)
    assert coord("diff", "SHOP.YML") == "0 to add, 0 to change, 0 to remove, 4 unchanged\n"


@pytest.mark.parametrize(
    ("right", "wrong", "cause"),
    [
        ("0 8 * * *", "0 25 * * *", "bad hour"),
        ("zone:", "zoen:", "unknown field `zoen`"),
        ("audience", "audiance", "unexpected argument 'audiance'"),
        ("customers", "10115", "Expected `str`, got `int`"),
        ("15m", "15 months", "use repeat"),
        ("max_attempts: 2", "max_attempts: 0", "max_attempts"),
        ("max_attempts: 2", "backoff: {bsae: 60}", "unknown field `bsae`"),
        ("max_attempts: 2", "backoff: {base: 60000}", "base 60000 is read as seconds"),
        ("type: signal", "type: sign", "Invalid value 'sign'"),
        ("rate: 100", "rate: -1", "rate"),
        ("limits:", "limit:", "unknown field `limit`"),
    ],
)
def test_a_bad_file_names_its_line_and_changes_nothing(coord, right, wrong, cause):
    Path("shop.yaml").write_text(SHOP.replace(right, wrong))
    told = coord("apply", "shop.yaml", "-A", "applied", code=2)
    line = SHOP.partition(right)[0].count("\n") + 1
    assert f"shop.yaml, line {line}: " in told
    assert cause in told
    assert not coord.stored("coord/")


@pytest.mark.parametrize("text", ["", "# nothing\n", "source: shop\n", "schedules:\n"])
def test_a_file_that_was_cut_off_removes_nothing(coord, text):
    Path("shop.yaml").write_text(text)
    coord("apply", "shop.yaml", "--yes", code=2)


@pytest.mark.parametrize(
    ("last_line", "function"),
    [("declare()", ()), ("with app.applying('a'): declare()", ()), ("", ("applied:declare",))],
)
def test_the_application_is_a_source(coord, last_line, function):
    Path("applied.py").write_text(code := CODE % "coord/" + last_line)
    assert "2 to add" in coord("diff", *function, "-A", "applied", code=1)
    coord("apply", *function, "-A", "applied")
    Path("applied.py").write_text(code.replace("app.schedule(", "# "))
    command = ["apply", *function, "-A", "applied", "--yes"]
    if "applying" not in last_line:  # the source has only the name of its module
        source = function[0] if function else "applied"
        assert f"pass --source {source}." in coord(*command, code=2)
        command += ["--source", source]
    assert "- schedule morning" in coord(*command)


@pytest.mark.parametrize("app", [("-A", "applied"), ()])
def test_unspecified_options_come_from_the_declaration(coord, app):
    if not app:
        coord.had_a_worker()
    Path("n.yaml").write_text("name: n\nstages:\n- name: s\n  jobs: [{name: push}]")
    coord("pipeline", "start", "n.yaml", *app)
    stored = coord.stored("coord/pipeline/")
    assert any(b'"queue":"push","attempts_max":1' in kv.value for kv in stored)
    assert coord("job", "submit", "push", *app).startswith("push:")
    coord("schedule", "set", "s", "--cron", "@daily", "--job", "push", "audience=10115", *app)
    coord("schedule", "set", "s", "--cron", "0 9 * * *", *app)
    job = coord.json("schedule", "set", "s", "text=hi", *app)["job"]
    assert job["args"] == {"audience": "10115", "text": "hi"}
    assert (job["attempts_max"], job["limits"]) == (1, ["provider"])
    assert "argument 'txet'" in coord("schedule", "set", "s", "txet=hi", *app, code=2)
    shown = coord.json("schedule", "set", "s", "new=1", "--no-check", "--replace-args", *app)
    assert shown["job"]["args"] == {"new": 1}
    assert coord.json("schedule", "set", "s", "--unset", "new", *app)["job"]["args"] == {}


def test_all_commands_use_the_space_of_the_application(coord, monkeypatch):
    Path("applied.py").write_text(CODE % "staging/" + "print('loaded')")
    monkeypatch.setenv("COORD_APP", "applied:app\r")
    coord("apply", "shop.yaml")
    assert [len(coord.json(each, "list")) for each in ("schedule", "gate", "limit")] == [2, 1, 1]
    assert not coord.json("schedule", "list", "--space", "coord/")
    monkeypatch.setenv("COORD_SPACE", "other/")
    assert "choose one with --space" in coord("schedule", "list", code=2)
    monkeypatch.setenv("COORD_SPACE", "staging/")
    monkeypatch.setenv("COORD_APP", "not_installed_here")
    assert coord.json("schedule", "list")
    coord("apply", "shop.yaml", code=2)


def test_an_empty_file_does_not_mean_no_arguments(coord):
    Path("args.toml").touch()
    assert "args.toml is empty" in coord("job", "submit", "push", "--json", "@args.toml", code=2)


@pytest.mark.parametrize(
    ("job", "cause"), [("backoff: {base: 60000}", "base 60000"), ("args: {text: 10115}", "'text'")]
)
def test_a_faulty_job_keeps_its_pipeline_from_starting(coord, job, cause):
    head = "name: n\ndescription: nightly\nx-shared: {}\nstages:\n- name: s\n  jobs:\n"
    Path("n.yaml").write_text(f"{head}  - name: push\n    {job}\n---\n")
    told = coord("pipeline", "start", "n.yaml", "-A", "applied", code=2)
    assert cause in told
    assert "(line 8)" in told
    assert not coord.stored("coord/")


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("a.yaml", "schedules:\n  a:\n    cron: */5 * * * *", "put quotes"),
        ("a.yaml", "schedules:\n  a:\n\tcron: 1", "not tabs"),
        ("a.yaml", "schedules:\n  a:\n    last_day: 24.12.2027", "like 2027-12-24"),
        ("a.json", '{"limits": {"a": {"a": "}"},\n\n"a": {}}}', "given twice"),
        ("a.json", '{"limits": {\n\t"a": {\n\t\t"rate": NaN}}}', "NaN"),
    ],
)
def test_common_mistakes_are_reported_with_their_line(coord, name, text, cause):
    Path(name).write_text(text)
    told = coord("apply", name, code=2)
    assert cause in told
    assert "line 3" in told


def test_a_file_never_removes_or_replaces_the_schedules_of_another(tmp_path):
    coord = Commands()

    def apply(team, entry, *options, code=0):
        (tmp_path / team).mkdir(exist_ok=True)
        file = tmp_path / team / "schedules.yaml"
        file.write_text(f"schedules:\n  {entry}, cron: '0 3 * * *'}}\n")
        return coord("apply", str(file), "--yes", *options, code=code)

    apply("billing", "invoices: {job: bill")
    assert "add `source: schedules`" in apply("mail", "digest: {job: send", code=2)
    assert "runs another job" in apply("mail", "invoices: {job: send", "--source=mail", code=2)
    apply("mail", "digest: {job: send", "--source=mail")
    assert len(coord.stored("coord/schedule/spec/")) == 2
    assert "1 removed" in apply("billing", "bills: {job: bill", "--source=schedules")
