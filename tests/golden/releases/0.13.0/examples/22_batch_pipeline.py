"""A batch pipeline: run one job per file, combine the results, and wait for an approval.

One elected worker, the steward, starts each stage as soon as its conditions are met.
"""

import asyncio
import sys
from asyncio.subprocess import DEVNULL
from pathlib import Path

from coord import aio
from coord.workers import App, PipelineBuilder, PipelineProgress, PipelineStore, Signal, StageState

HERE, SPACE = Path(__file__), "examples/batch/"
COORD = (sys.executable, "-m", "coord.cli")
WORKER = (*COORD, "worker", "start", "-A", f"{HERE.stem}:app", "-c", "2", "--space", SPACE)
app = App(space=SPACE)


@app.job
def find(folder: str) -> list[str]:
    return [f"{folder}/{name}.txt" for name in ("ann", "bob", "eve")]


@app.job
def count(file: str) -> int:
    return len(file)


@app.job
def add(counts: list[int]) -> int:
    return sum(counts)


@app.job
def publish(total: int) -> str:
    return f"published {total}"


letters = PipelineBuilder("letters")
files = letters.stage(find)("in")
counts = letters.stage(count)(files.each())
total = letters.stage(add)(counts.results())
letters.stage(publish, gate=Signal("go"))(total.each_result())
BATCH = letters.build()


async def main() -> None:
    async with aio.connect() as client:
        await client.delete(SPACE, prefix=True)
        worker = await asyncio.create_subprocess_exec(*WORKER, cwd=HERE.parent, stderr=DEVNULL)
        await run(client, PipelineStore(client, app.places))
        worker.terminate()
        await worker.wait()


async def run(client: aio.Client, pipelines: PipelineStore) -> None:
    made = await pipelines.start(BATCH)
    async with PipelineProgress(client, app.places, made) as progress:
        while progress.run is None or progress.run.stages["add"].state is not StageState.DONE:
            await progress.change()
        print(progress.rollup)
    waits_for = (await pipelines.explain(made)).stage("publish").waits_for
    for part in waits_for.parts if waits_for else ():
        print("yes" if part.holds else "no ", part.condition)
    await pipelines.signal(made, "go", "looks right", by="ann")
    ended = await pipelines.wait(made)
    print(ended.state.value, [each async for each in pipelines.results(made, "publish")])


if __name__ == "__main__":
    asyncio.run(main())
