"""Whatever the guide recommends can be combined, and a kit gives the outcome of real processes."""

import json

import pytest

from tests.web.pairs import PAIRS, expected

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    "framework",
    [*(pytest.param(each, marks=pytest.mark.campaign) for each in ("plain", "fastapi")), "django"],
)
def test_each_pair_has_the_same_outcome_in_the_kit_and_on_a_worker(framework, start, tmp_path):
    variables, app, set_up = {"FRAMEWORK": framework}, "pair_shop:app", ""
    if framework == "django":
        variables["DJANGO_SETTINGS_MODULE"] = "pair_settings"
        app, set_up = "coord.django.backends:default", "import django; django.setup(); "
    outcomes = []
    for in_kit in (True, False):
        (folder := tmp_path / f"in_kit_{in_kit}").mkdir()
        (folder / "shop.db").touch()
        if framework == "django":  # a worker does not start without the outbox's table
            assert start("-m", "django", "migrate", cwd=folder, **variables).wait(120) == 0
        if not in_kit:  # only the application tells it of the outbox
            start("-m", "coord.cli", "worker", "start", "-A", app, "-c1", cwd=folder, **variables)
        script = f"{set_up}import pair_shop; pair_shop.play(in_kit={in_kit})"
        code = start("-c", script, cwd=folder, **variables).wait(400)
        assert code == 0, (tmp_path / "log").read_text()[-6_000:]
        outcomes.append(json.loads((folder / "outcome.json").read_text()))
    right = {"states": ["DONE"]} | {name: expected(pair) for name, pair in PAIRS.items()}
    assert outcomes == [right, right]
