"""The changelog's `grep` command finds every old form that its table lists."""

import re
import subprocess
from pathlib import Path

CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"


def test_the_command_finds_each_old_form_and_skips_current_spellings(tmp_path):
    section = CHANGELOG.read_text().partition("### Removed")[2].partition("\n### ")[0]
    first_cells = re.findall(r"^\| (.*?) \|", section, re.MULTILINE)
    old_forms = [form for cell in first_cells for form in re.findall("`(.*?)`", cell)]
    current = ["timeout=5", "Every(interval=5)", "from coord.workers import App", "/api/v1/jobs"]
    (tmp_path / "program").write_text("\n".join([*old_forms, *current]))
    command = re.search(r"```sh\n(.*?)```", section, re.DOTALL)[1]

    output = subprocess.check_output(command, shell=True, cwd=tmp_path, text=True)

    assert len(old_forms) > 100
    assert [line.split(":", 2)[2] for line in output.splitlines()] == old_forms
