"""openapi-python-client makes a whole client from the description, and that client works."""

import json
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from tests.workers.console.api.service import console, running

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
]
HERE = Path(__file__).parent


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def generator(tmp_path):
    """Install the generator in an environment of its own; return the folder of its programs."""
    uv = pytest.importorskip("uv").find_uv_bin()
    run(uv, "venv", "--python", sys.executable, folder := tmp_path / "generator")
    run(uv, "pip", "install", "--python", folder, "--group=client-generator", cwd=HERE.parents[3])
    return folder / "bin"


def test_a_generated_python_client_has_every_operation_and_calls_the_api(generator, tmp_path):
    with (
        running(tmp_path) as (endpoints, _, tokens),
        console(endpoints, tmp_path, "--decode") as served,
    ):
        url = f"{served.address}/api/v1"
        described = httpx.get(f"{url}/openapi.json", timeout=60).raise_for_status().json()
        (tmp_path / "openapi.json").write_text(json.dumps(described))
        (tmp_path / "config.yaml").write_text("post_hooks: []")  # they only format the code
        options = "--path openapi.json --config config.yaml --meta none --output-path shop_client"
        command = (generator / "openapi-python-client", "generate", "--fail-on-warning")
        run(*command, *options.split(), cwd=tmp_path)
        program = (HERE / "generated_caller.py").read_text()
        said = run(generator / "python", "-c", program, url, tokens["operator"], cwd=tmp_path)
    assert json.loads(said) == {
        "operations": sum(map(len, described["paths"].values())),
        "result": 4200,
        "totals": {"paused": 1},
        "offers": ["/api/v1/bulk/jobs/retry"],
        "refusal": "unknown_schedule",
    }
