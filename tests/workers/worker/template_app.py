"""Tells where its children come from; each leaves a file in the folder BIRTHS."""

import json
import os
import sys
from pathlib import Path

from coord.workers import App

app = App()
birth = Path(os.environ["BIRTHS"], str(os.getpid()))
birth.write_text(
    json.dumps([os.environ["COORD_PROCESS_INDEX"], os.getppid(), "--template" in sys.argv])
)
birth.rename(birth.with_suffix(".json"))  # whole or not at all, even if this child is killed


@app.job
def crash() -> None:
    os.write(2, b"last words")
    os._exit(7)
