"""A payout pipeline with a bank that carries out each idempotency key once, for the test kit."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal

from coord.workers import (
    App,
    Approval,
    Context,
    Kit,
    NoRetry,
    PipelineBuilder,
    ProblemStore,
    Retry,
    Skip,
    State,
    all_done,
)
from coord.workers.formatting.pipeline_text import review_lines
from coord.workers.pipelines.review import read_review

DAY = date(2026, 3, 1)
BY_PAYEE = "{share[payee]}"
FINANCE = Approval("finance")


@dataclass
class Share:
    payee: str
    amount: Decimal


class Payouts:
    def __init__(self, codecs=(), **options):
        self.app = app = App(codecs=list(codecs))
        self.kit = Kit(app, start="2026-03-02T02:00:00Z")
        self.statement = {}
        self.bank = {}
        self.contexts = []
        self.totals = []
        self.lost_replies = set()
        self.slow_replies = set()
        self.options = options

        @app.job(name="upload", queue="uploads", partition="{day}/bank", latest_wins=True)
        def upload(day: date, amounts: dict[str, int]) -> None:
            self.statement = amounts

        @app.job(name="shares", plain_result=True)
        def shares() -> list[Share]:
            if not self.statement:
                raise Skip("no lines")
            return [
                Share(payee.rstrip("+"), Decimal(cents)) for payee, cents in self.statement.items()
            ]

        @app.job(name="pay", plain_result=True)
        def pay(ctx: Context, share: Share) -> Decimal:
            self.contexts.append(ctx)
            paid = ctx.previous.args["share"].amount if ctx.previous else 0
            self.bank.setdefault(ctx.key, (share.payee, share.amount - paid))
            if share.payee in self.lost_replies:
                raise NoRetry("no reply")
            if share.payee in self.slow_replies and ctx.attempt == 1:
                raise Retry("no reply yet", after="10m")
            return share.amount

        @app.job(name="total")
        def total(amounts: list[Decimal]) -> None:
            self.totals.append(amounts)

    def __enter__(self):
        self.kit.__enter__()
        self.release(**self.options)
        return self

    def __exit__(self, *error):
        self.kit.jobs(state=State.DEAD)  # the tests check them through their runs
        return self.kit.__exit__(*error)

    def release(self, name="pay", gate=FINANCE, params=None, total_key="", **options):
        job = self.app.job_type
        night = PipelineBuilder("payouts")
        shares = night.stage(job("shares"), gate=all_done("uploads", 1))()
        paid = night.stage(job("pay"), name, gate=gate, **options)(shares.each())
        night.stage(job("total"), item_key=total_key)(paid.results())
        self.app.schedule(
            "payouts",
            "0 3 2 3 *",
            night.build(),
            covers="previous day",
            recompute="35d",
            params=params or {},
        )

    def send(self, **amounts):
        """Upload the statement, and wait until its run needs the approval."""
        self.app.job_type("upload").enqueue(DAY, amounts)
        self.kit.advance(minutes=10 if self.app.schedules.runs("payouts") else 70)

    def approve(self, pipeline=None, **options):
        self.app.pipelines.signal(pipeline or self.last_id, "finance", by="ann", **options)
        self.kit.advance(minutes=1)

    def pay(self, **amounts):
        self.send(**amounts)
        self.approve()

    @property
    def last_id(self):
        return self.app.schedules.runs("payouts")[-1].id

    @property
    def state(self):
        return self.app.pipelines.status(self.last_id).state.value

    @property
    def payments(self):
        return list(self.bank.values())

    @property
    def failures(self):
        return list(self.app.pipelines.failures(self.last_id, "pay"))

    @property
    def store(self):
        return self.app.wait(self.app.store())

    def problems(self):
        found = self.app.wait(ProblemStore(self.store).list())
        return [problem for problem in found if problem.about.startswith(("schedule", "pipeline"))]

    def review(self, **options):
        pipeline = self.last_id
        spec = self.app.pipelines.spec(pipeline)
        run = self.app.pipelines.status(pipeline)
        review = self.app.wait(read_review(self.store.job_space, pipeline, spec, run, **options))
        return list(review_lines(review))
