"""The warnings that a real member rightly gives when other work loads its host."""

import json
import re

HOST_WARNING = re.compile(
    "lacks CPU time|a slow disk|disk stalls|its event loop was blocked"
    "|losing packets|packets are lost|of disk space left"
)


def doctor_findings(result) -> list[str]:
    """Return the other findings of `coord doctor -w json`, and check its exit code."""
    assert result.stdout, result.stderr
    found = json.loads(result.stdout)["findings"]
    assert result.returncode == any(each["severity"] != "note" for each in found)
    return [
        "{severity} {about}: {text}".format(**each)
        for each in found
        if not HOST_WARNING.search(each["text"])
    ]
