"""The recipe for a consumer of two datasets from the page on Airflow, for real workers."""

from pathlib import Path

from coord.workers import AllOf, App, Gate, Signal, Unique

app = App()
GATE = Gate("inputs", AllOf((Signal("orders"), Signal("stock"))), queue="join", rearm="empty")


@app.job(name="join", queue="join", unique=Unique(policy="debounce"))
def join(folder: str) -> None:
    versions = "".join(Path(folder, name).read_text() for name in ("orders", "stock"))
    with Path(folder, "joined").open("a") as joined:
        joined.write(f"{versions}\n")
    if versions == "11":
        Path(folder, "finish").read_text()  # a named pipe, so this waits for the test
