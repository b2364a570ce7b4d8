"""The keys of pipelines in the store (ID: 20 hexadecimal digits, in order of their start).

    pipeline/spec/ID               its definition; only a retry changes it        value: Pipeline
    pipeline/jobs/ID/STAGE/aNNNN   listed jobs that are too many for the spec     value: Calls
    pipeline/jobs/ID/STAGE/sSEQ    jobs added by other jobs, or "kHASH"           value: Calls
    pipeline/jobs/ID/STAGE/kHASH   the added job with a unique key                value: Calls
    pipeline/jobs/ID/STAGE/kHASH.TEMPLATE   the digest of its values; see `fillings`
    pipeline/jobs/ID/STAGE/kHASH.DIGEST     a job with that key and other values  value: Calls
    pipeline/jobs/ID/STAGE/rJOB/TOKEN/NNNN   a page of a job's result; see `result_pages`
    pipeline/jobs/ID/:failed/STAGE/JOB   the error of a job from before a repair
    pipeline/live/ID               its progress, until it has ended               value: Run
    pipeline/live/ID/cancel        a request to cancel all its stages, with the reason
    pipeline/live/ID/soft-cancel   the same, except for stages with when="always"
    pipeline/live/ID/signal/NAME   a signal for its gates                     value: SignalRecord
    pipeline/signal/SCHEDULE/DAY/NAME   for a day or scheduled time           value: SignalRecord
    pipeline/stop/ID/STAGE/JOB     tells workers that it stops, with the cause; see `stops`
    pipeline/ended/ID              how it ended                                   value: Run
    pipeline/failed/SCHEDULE/MS/ID it has failed, and no rerun for its scheduled time has succeeded
    pipeline/failed/ID             the same without a schedule
    pipeline/deleted/NAME          the id of a deleted one, while older ones of its name are kept
    pipeline/forget/MS/ID          when to delete all its data
    pipeline/once/KEY/ID           the pipeline that was started with this key
    group/@filling/ID/STAGE/QUEUE  the stage has put only some of its jobs there  value: QUEUE/
    pipeline/receipt/...           the idempotency keys of signals and rejections; see `receipts`
    pipeline/draft/ID              being written, under its writer's lease

Its jobs are in the groups "pipeline.ID.STAGE", see `coord.workers.jobs.keys`.
"""

from attrs import frozen

from coord.workers.jobs.fields.names import PIPELINE_GROUPS
from coord.workers.jobs.keys import Places
from coord.workers.jobs.keys import is_pipeline_id as is_pipeline_id
from coord.workers.jobs.operations.filling import filling_prefix
from coord.workers.jobs.run_info import RunInfo

INLINE_PAGE = "a0000"  # the page of the jobs in the spec itself
KEYED_PAGES = b"k"


@frozen
class PipelinePlaces:
    """The keys of all pipelines of a space."""

    space: Places

    @property
    def specs(self) -> bytes:
        """The prefix of all specs."""
        return self.space.pipelines + b"spec/"

    @property
    def live(self) -> bytes:
        """The prefix of pipelines that have not ended."""
        return self.space.live_pipelines

    @property
    def ended(self) -> bytes:
        """The prefix of pipelines that have ended."""
        return self.space.ended_pipelines

    @property
    def drafts(self) -> bytes:
        """The prefix of pipelines being written."""
        return self.space.pipelines + b"draft/"

    @property
    def receipts(self) -> bytes:
        """The prefix of the receipts of signals and rejections, which a reviewer may write."""
        return self.space.pipelines + b"receipt/"

    @property
    def forget(self) -> bytes:
        """The prefix of the times when pipelines are deleted, earliest first."""
        return self.space.pipelines + b"forget/"

    @property
    def stops(self) -> bytes:
        """The prefix of the notices that pipelines stop."""
        return self.space.pipelines + b"stop/"

    @property
    def failed(self) -> bytes:
        """The prefix of the index of failed pipelines."""
        return self.space.failed_pipelines

    def failed_of(self, run: RunInfo | None) -> bytes:
        """Return a run's prefix in the index of failed pipelines; append the pipeline's ID."""
        if run is None or not run.schedule:
            return self.failed
        return self.failed + run.schedule.encode() + b"/%016x/" % run.due_unix_ms

    def stops_of(self, pipeline: str) -> bytes:
        """Return the prefix of one pipeline's stop notices."""
        return self.stops + pipeline.encode() + b"/"

    def filling(self, pipeline: str, stage: str = "") -> bytes:
        """Return the prefix of the queues that a pipeline, or one stage, is still filling."""
        return filling_prefix(self.space) + f"{pipeline}/{stage}{'/' * bool(stage)}".encode()

    def spec(self, pipeline: str) -> bytes:
        """Return the key of one spec."""
        return self.specs + pipeline.encode()

    def run(self, pipeline: str) -> bytes:
        """Return the key of an unfinished pipeline's progress."""
        return self.live + pipeline.encode()

    def cancel(self, pipeline: str) -> bytes:
        """Return the key that requests a hard cancel."""
        return self.run(pipeline) + b"/cancel"

    def soft_cancel(self, pipeline: str) -> bytes:
        """Return the key that requests a soft cancel, which lets cleanup stages run."""
        return self.run(pipeline) + b"/soft-cancel"

    def signal(self, pipeline: str, name: str) -> bytes:
        """Return the key of one signal."""
        return self.run(pipeline) + b"/signal/" + name.encode()

    def end(self, pipeline: str) -> bytes:
        """Return the key of an ended pipeline."""
        return self.ended + pipeline.encode()

    def forget_at(self, unix_ms: int, pipeline: str) -> bytes:
        """Return the key that schedules a pipeline's deletion for `unix_ms`."""
        return self.forget + b"%016x/" % unix_ms + pipeline.encode()

    def once(self, key: str) -> bytes:
        """Return the prefix for the pipeline that was started with a key."""
        return self.space.pipelines + b"once/" + key.encode() + b"/"

    def jobs(self, pipeline: str) -> bytes:
        """Return the prefix of a pipeline's job pages outside the spec, and its result pages."""
        return self.space.pipelines + b"jobs/" + pipeline.encode() + b"/"

    def pages(self, pipeline: str, stage: str) -> bytes:
        """Return the prefix of one stage's job pages and result pages."""
        return self.jobs(pipeline) + stage.encode() + b"/"

    def results(self, pipeline: str, stage: str) -> bytes:
        """Return the prefix of the paged results of a stage's jobs."""
        return self.pages(pipeline, stage) + b"r"

    def earlier_failures(self, pipeline: str, stage: str) -> bytes:
        """Return the prefix of the jobs that had failed before a repair restarted their stage."""
        return self.jobs(pipeline) + b":failed/" + stage.encode() + b"/"

    def groups(self, pipeline: str) -> bytes:
        """Return the prefix of the job groups of a pipeline's stages."""
        return self.space.groups + PIPELINE_GROUPS.encode() + pipeline.encode() + b"."


def group_of(pipeline: str, stage: str) -> str:
    """Return the group of a stage's jobs."""
    return f"{PIPELINE_GROUPS}{pipeline}.{stage}"


def stage_of(group: str) -> tuple[str, str] | None:
    """Return the pipeline and stage of a group; None if it does not belong to a pipeline."""
    pipeline, dot, stage = group.removeprefix(PIPELINE_GROUPS).partition(".")
    return (pipeline, stage) if group.startswith(PIPELINE_GROUPS) and dot else None


def start_revision(pipeline: str) -> int:
    """Return the revision at which a pipeline was started, with which its ID begins."""
    return int(pipeline[:16], 16)
