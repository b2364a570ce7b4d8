"""Jobs that return the exit codes of their programs."""

import asyncio
import subprocess
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

from coord.workers import App, Context, Flow

app = App()
SLEEP = ("sleep", "120")


def convert(ctx: Context) -> int:
    with subprocess.Popen(SLEEP) as program:
        ctx.progress(0, message="running")
        return program.wait()


app.job(convert)


@app.job
async def convert_async(ctx: Context) -> int:
    program = await asyncio.create_subprocess_exec(*SLEEP)
    ctx.progress(0, message="running")
    return await program.wait()


@app.job
def convert_in_step(flow: Flow) -> int:
    return flow.step(convert, flow)


def convert_in_pool(ctx: Context) -> int:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(convert, ctx).result()


app.job(run_in="thread")(convert_in_pool)


@app.job
async def convert_in_executor(ctx: Context) -> int:
    return await asyncio.get_running_loop().run_in_executor(None, convert, ctx)


@app.job
def convert_in_pool_of_step(flow: Flow) -> int:
    return flow.step(convert_in_pool, flow)


def convert_in_thread(ctx: Context) -> int:
    with ThreadPool(1) as pool:
        return pool.apply(convert, (ctx,))


app.job(run_in="thread")(convert_in_thread)


@app.job
def convert_in_thread_of_step(flow: Flow) -> int:
    return flow.step(convert_in_thread, flow)


@app.job(run_in="thread")
def accompany(ctx: Context) -> None:
    ctx.progress(0, message="beside")
    ctx.stopping.wait(120)


@app.job
def finish(ctx: Context) -> int:
    subprocess.run(["true"], check=True)
    ctx.progress(0, message="running")
    ctx.stopping.wait(120)
    with subprocess.Popen(SLEEP) as program:
        program.terminate()
        return program.wait()
