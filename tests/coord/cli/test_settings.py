"""Options from the environment and from files: for every option, in one order of precedence."""

import json
import os
import tomllib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import click
import pytest

from coord.cli.main import main
from coord.cli.nodes.processes import plan_nodes, serve_command
from coord.cli.settings import ConfigurableCommand
from coord.cli.settings_file import TABLES
from coord.config import NodeConfig

ROOT = Path(__file__).resolve().parents[3]
# Tried in turn: one of them suits every option, and is no option's default.
SAMPLES = (
    "7",
    "a:b",
    "error",
    "json",
    "none",
    "any",
    "127.0.0.1:7480",
    "1",
    "2",
    "3",
    "4",
    "6",
    "8",
)


def _configurable(group: click.Group) -> Iterator[ConfigurableCommand]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, ConfigurableCommand):
            yield command
        elif isinstance(command, click.Group):
            yield from _configurable(command)


COMMANDS = {command.table: command for command in _configurable(main)}


def _options(command: click.Command) -> list[click.Option]:
    found = [param for param in command.params if isinstance(param, click.Option)]
    return [option for option in found if not option.hidden and option.name != "config"]


OPTIONS = [(table, o) for table, command in COMMANDS.items() for o in _options(command)]


@pytest.fixture(autouse=True)
def _plain_surroundings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)
    # The default of --slots, which must differ from the sample.
    monkeypatch.setattr(os, "cpu_count", lambda: 1)


def sample(option: click.Option) -> str:
    """Return a value that the option takes."""
    if option.is_flag:
        return "true"
    context = click.Context(click.Command("any"))
    for text in (text for text in SAMPLES if text != str(option.default)):
        try:
            option.process_value(context, [text] if option.multiple else text)
        except click.BadParameter:
            continue
        return text
    raise AssertionError(f"no sample suits {option.opts}")


def parsed(command: click.Command, *args: str) -> dict[str, Any]:
    return command.make_context("command", list(args)).params


def test_serve_up_and_worker_are_configurable() -> None:
    assert sorted(COMMANDS) == sorted(TABLES) == ["serve", "up", "worker"]


@pytest.mark.parametrize(("table", "option"), OPTIONS, ids=lambda value: getattr(value, "name", 0))
def test_every_option_is_taken_from_variable_and_file_as_if_typed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, table: str, option: click.Option
) -> None:
    command = COMMANDS[table]
    text = sample(option)
    others = [o for o in _options(command) if o.required and o is not option]
    needed = [word for other in others for word in (other.opts[-1], sample(other))]
    typed = [option.opts[-1]] if option.is_flag else [option.opts[-1], text]
    expected = parsed(command, *needed, *typed)
    if not option.required:
        assert parsed(command, *needed) != expected

    name = option.opts[-1].removeprefix("--")
    file = tmp_path / "coord.toml"
    value = text if option.is_flag else json.dumps(text)
    file.write_text(f"[{table}]\n{name} = {value}\n")
    assert parsed(command, *needed, "--config", str(file)) == expected

    variable = f"COORD_{table.upper()}_{name.upper().replace('-', '_')}"
    monkeypatch.setenv(variable, text)
    assert parsed(command, *needed) == expected
    shown = command.get_help(click.Context(command, terminal_width=1000, max_content_width=1000))
    assert f"[env var: {variable}" in shown


def made(*options: Any) -> ConfigurableCommand:
    """Make a command of the table [serve] that has these options."""
    command = ConfigurableCommand("made", table="serve", callback=lambda **_: None)
    for option in options:
        option(command)
    return command


@pytest.mark.parametrize(
    ("option", "typed", "variable", "value"),
    [
        (click.option("--an", is_flag=True), ["--an"], "yes", "true"),
        (click.option("--an", is_flag=True), [], "off", "false"),
        (click.option("--an/--off", default=True), ["--off"], "0", "false"),
        (click.option("--an", is_flag=True, flag_value="x", type=str), ["--an"], "1", "true"),
        (click.option("--an", type=bool), ["--an", "true"], "true", "true"),
        (click.option("--an", count=True), ["--an", "--an"], "2", "2"),
        (click.option("--an", type=float), ["--an", "-0.5"], " -0.5\r", "-0.5"),
        (click.option("--an"), ["--an", "a,b"], "a,b", '["a", "b"]'),
        (click.option("--an"), ["--an", "--other"], "--other", '"--other"'),
        (click.option("-a", "--an"), ["-a", "x"], "x", '"x"'),
        (click.option("--an", "--other"), ["--an", "x"], "x", '"x"'),
        (click.option("--an", multiple=True), ["--an", "a", "--an", "b"], "a, b", '["a", "b"]'),
        (click.option("--an", multiple=True), ["--an", "a", "--an", "b"], "a,b", '"a,b"'),
        (click.option("--an", multiple=True), [], ",", "[]"),
        (click.option("--an", nargs=2, type=int), ["--an", "1", "2"], "1,2", "[1, 2]"),
        (
            click.option("--an", nargs=2, multiple=True),
            ["--an", "1", "2", "--an", "3", "4"],
            "1,2,3,4",
            "[[1, 2], [3, 4]]",
        ),
    ],
)
def test_every_kind_of_option_means_the_same_wherever_it_stands(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    option: Any,
    typed: list[str],
    variable: str,
    value: str,
) -> None:
    command = made(option)
    expected = parsed(command, *typed)
    file = tmp_path / "coord.toml"
    file.write_text(f"an = {value}")
    assert parsed(command, "--config", str(file)) == expected
    monkeypatch.setenv("COORD_SERVE_AN", variable)
    assert parsed(command) == expected


@pytest.mark.parametrize(
    ("option", "value"),
    [
        (click.option("--an", is_flag=True), "[true]"),
        (click.option("--an", is_flag=True), "{ x = 1 }"),
        (click.option("--an", is_flag=True), '"perhaps"'),
        (click.option("--an", count=True), "[1]"),
        (click.option("--an", count=True), "1000000000"),
        (click.option("--an", count=True), "true"),
        (click.option("--an"), "{ x = 1 }"),
        (click.option("--an"), "[{ x = 1 }]"),
        (click.option("--an"), "12:30:00"),
        (click.option("--an", nargs=2), "[1]"),
        (click.option("--an", nargs=2), "[1, 2, 3, 4]"),
        (click.option("--an", nargs=2, multiple=True), "[1, 2, 3]"),
    ],
)
def test_a_value_of_the_wrong_kind_is_refused_by_its_name(
    tmp_path: Path, option: Any, value: str
) -> None:
    file = tmp_path / "coord.toml"
    file.write_text(f"[serve]\nan = {value}")
    with pytest.raises(click.BadParameter) as refused:
        parsed(made(option), "--config", str(file))
    assert f"Invalid value for 'an' in {file}: " in refused.value.format_message()


def test_precedence_is_option_then_environment_then_file_then_default(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    command = made(
        *(click.option(f"--{name}", default="default") for name in ("d", "c", "b", "a")),
        click.option("--many", multiple=True),
    )
    file = tmp_path / "coord.toml"
    file.write_text('a = "file"\nb = "file"\nc = "file"\nmany = ["file"]')
    monkeypatch.setenv("COORD_SERVE_CONFIG", str(file))
    monkeypatch.setenv("COORD_SERVE_A", "variable")
    monkeypatch.setenv("COORD_SERVE_B", "variable")
    monkeypatch.setenv("COORD_SERVE_C", "")
    monkeypatch.setenv("COORD_SERVE_D", "  ")
    monkeypatch.setenv("COORD_SERVE_MANY", "variable")
    found = parsed(command, "--a", "typed", "--many", "typed")
    assert found == dict(a="typed", b="variable", c="file", d="default", many=("typed",))


def test_options_that_share_a_value_share_its_order_of_precedence(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    command = made(
        click.option("--up", "way", flag_value="up", type=str),
        click.option("--down", "way", flag_value="down", type=str),
    )
    file = tmp_path / "coord.toml"
    file.write_text("down = true")
    monkeypatch.setenv("COORD_SERVE_CONFIG", str(file))
    assert parsed(command) == {"way": "down"}
    monkeypatch.setenv("COORD_SERVE_UP", "true")
    assert parsed(command) == {"way": "up"}
    assert parsed(command, "--down") == {"way": "down"}


def test_the_worker_has_variables_of_its_own_before_those_all_commands_share(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    file = tmp_path / "coord.toml"
    file.write_text('endpoints = "file:1"\napp = "file:app"')
    monkeypatch.setenv("COORD_WORKER_CONFIG", str(file))
    assert parsed(COMMANDS["worker"])["endpoints"] == "file:1"
    monkeypatch.setenv("COORD_ENDPOINTS", "shared:1")
    monkeypatch.setenv("COORD_APP", "shared:app")
    found = parsed(COMMANDS["worker"])
    assert (found["endpoints"], found["app"]) == ("shared:1", "shared:app")
    monkeypatch.setenv("COORD_WORKER_ENDPOINTS", "own:1")
    assert parsed(COMMANDS["worker"])["endpoints"] == "own:1"


GIVEN = """
[serve]
name = "n1"
data-dir = "data"
listen-peer = "tcp://127.0.0.1:7411"
listen-client = "tcp://127.0.0.1:7412"
initial-cluster = "n1=tcp://127.0.0.1:7411"
"""


@pytest.mark.parametrize(
    ("more", "variables", "said"),
    [
        ("tick-ms = 0", {}, "tick-ms is 0; expected 1 to 60000 (from 'tick-ms' in {file})"),
        ("", {"TICK_MS": "0"}, "expected 1 to 60000 (from COORD_SERVE_TICK_MS)"),
        ("", {"NAME": "n 9"}, "(from COORD_SERVE_NAME)"),
        ("tick-ms = 'soon'", {}, "Invalid value for 'tick-ms' in {file}: 'soon' is not a valid"),
        ("tick-ms = true", {}, "Invalid value for 'tick-ms' in {file}: needs text"),
        ("tick-ms = 2026-01-01", {}, "Invalid value for 'tick-ms' in {file}: needs text"),
        ("cluster-token = '\\u0000'", {}, "Invalid value for 'cluster-token' in {file}: needs"),
        ("", {"LOG_LEVEL": "loud"}, "Invalid value for COORD_SERVE_LOG_LEVEL: 'loud' is not one"),
        ("tickms = 7", {}, "{file}: unknown option for serve: 'tickms' (did you mean 'tick-ms'?)"),
        ("nodes = 7", {}, "unknown option for serve: 'nodes'; valid options are advertise-client"),
        ("config = 'a'", {}, "unknown option for serve: 'config'"),
        ("parent-pid = 1", {}, "unknown option for serve: 'parent-pid'"),
        ("x.y = 1", {}, "unknown option for serve: 'x'"),
    ],
)
def test_invalid_setting_gives_a_one_line_error_with_its_source(
    coord_command: Any,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    more: str,
    variables: dict[str, str],
    said: str,
) -> None:
    file = tmp_path / "coord.toml"
    file.write_text(GIVEN + more.replace("'\\u0000'", '"\\u0000"'))
    for name, value in variables.items():
        monkeypatch.setenv(f"COORD_SERVE_{name}", value)
    result = coord_command("serve", "--config", str(file))
    assert result.exit_code == 2
    assert said.format(file=file) in result.stderr
    assert result.stderr.count("\n") == 1


def test_invalid_option_is_not_attributed_to_an_environment_variable(
    coord_command: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_SERVE_TICK_MS", "7")
    result = coord_command("serve", "--tick-ms", "soon")
    assert "Invalid value for '--tick-ms': 'soon'" in result.stderr


def test_missing_option_error_names_its_environment_variable(coord_command: Any) -> None:
    result = coord_command("serve")
    assert result.exit_code == 2
    assert "Missing option '--name' (or COORD_SERVE_NAME)" in result.stderr


@pytest.mark.parametrize(
    ("command", "variable", "said"),
    [
        ("worker start", "COORD_WORKER_SLOT", " (did you mean 'COORD_WORKER_SLOTS'?)"),
        ("worker start", "coord_worker_fair", " (did you mean 'COORD_WORKER_FAIR'?)"),
        ("worker start", "COORD_WORKER_STOP_AT_LEASE_END", ""),
        ("up", "COORD_UP_BAES_PORT", " (did you mean 'COORD_UP_BASE_PORT'?)"),
    ],
)
def test_an_unknown_variable_stops_the_command(
    coord_command: Any, monkeypatch: pytest.MonkeyPatch, command: str, variable: str, said: str
) -> None:
    monkeypatch.setenv(variable, "1")
    result = coord_command(*command.split())
    assert result.exit_code == 2
    assert f"unknown option for {command.split()[0]}: {variable!r}{said}" in result.stderr


@pytest.mark.parametrize("service", ["COORD", "COORD_WORKER", "COORD_WORKER_MAIL"])
def test_variables_of_kubernetes_and_of_other_commands_are_ignored(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], service: str
) -> None:
    links = {
        "SERVICE_HOST": "10.0.0.11",
        "SERVICE_PORT": "7414",
        "SERVICE_PORT_HTTP_METRICS": "7414",
        "PORT": "tcp://10.0.0.11:7414",
        "PORT_7414_TCP": "tcp://10.0.0.11:7414",
        "PORT_7414_TCP_PROTO": "tcp",
        "PORT_7414_TCP_PORT": "7414",
        "PORT_7414_TCP_ADDR": "10.0.0.11",
    }
    for name, value in links.items():
        monkeypatch.setenv(f"{service}_{name}", value)
    monkeypatch.setenv("COORD_SERVE_NAME", "meant for another command")
    monkeypatch.setenv("COORD_WORKER_UNSET", "")
    assert parsed(COMMANDS["worker"], "--app", "a:b")["app"] == "a:b"
    assert capsys.readouterr().err == ""


def test_help_is_shown_whatever_the_settings_are(
    coord_command: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_SERVE_CONFIG", "missing.toml")
    assert coord_command("serve", "--help").exit_code == 0


def test_nodes_that_up_starts_take_nothing_meant_for_others(
    coord_command: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    told: list[NodeConfig] = []

    def serve(config: NodeConfig, **_: object) -> int:
        told.append(config)
        return 0

    monkeypatch.setattr("coord.cli.nodes.serve.die_with_parent", lambda pid, number: None)
    monkeypatch.setattr("coord.cli.nodes.serve.serve_node", serve)
    monkeypatch.setenv("COORD_SERVE_ADVERTISE_CLIENT", "tcp://10.0.0.1:1")
    monkeypatch.setenv("COORD_SERVE_CONFIG", "missing.toml")
    plans = plan_nodes(1, tmp_path, 7400)
    tuning = parsed(COMMANDS["up"], "--data-dir", str(tmp_path))
    for name in ("count", "data_dir", "base_port", "ready_file", "restart"):
        del tuning[name]
    command = serve_command(plans[0], plans, tuning)
    assert coord_command(*command[3:]).exit_code == 0
    (config,) = told
    assert config.advertise_client == plans[0].client


def test_the_example_file_suits_a_member_and_a_worker() -> None:
    file = ROOT / "examples" / "coord.toml"
    shown = tomllib.loads(file.read_text())
    assert sorted(shown) == ["serve", "worker"]
    member = parsed(COMMANDS["serve"], "--config", str(file))
    assert (member["name"], member["log_format"]) == ("n1", "json")
    assert member["initial_cluster"].count("=tcp://10.0.0.") == 3
    worker = parsed(COMMANDS["worker"], "--config", str(file))
    assert (worker["queues"], worker["tags"]) == (("mail", "default"), ("gpu", "ssd"))
    assert (worker["slots"], worker["fair"], worker["grace_s"]) == (4, True, 60)


def test_a_worker_accepts_the_explicit_form_of_waiting_for_unrestartable_jobs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    worker = partial(parsed, COMMANDS["worker"], "--app", "a:b")
    assert worker("--finish-unrestartable")["finish_unrestartable"]
    for variable in ("COORD_FINISH_UNRESTARTABLE", "COORD_WORKER_FINISH_UNRESTARTABLE"):
        monkeypatch.setenv(variable, "1")
        assert worker()["finish_unrestartable"]
        monkeypatch.delenv(variable)
