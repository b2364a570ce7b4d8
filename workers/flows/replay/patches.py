"""Implements `flow.patch`, which records in the journal which branch a job has taken.

Each pass has one record, its *marker*, named by the patch and the number of the pass in its task.
Markers have no position among the calls, so they never affect which record another call gets.

    status      position   meaning                      a replay must reach it
    DONE        0          the new branch               yes, so a rollback suspends the job
    DONE        DETACHED   the new branch, deprecated   no
    ABANDONED   0          the old branch               no

A marker is stored no later than any record that follows it. So if a pass has no marker but later
records exist, the code that wrote those records did not have the patch. At the end of a
parallel branch there may be no later call, so the journal also records when all tasks were idle.

A pass without a marker returns False if the job has passed that line, also if it is still waiting
in the old branch, or retrying a step there. It returns True if nothing is recorded after it.

Rollbacks and deletions of a patch:

- A job that crashed or hit a bug before it recorded anything after its marker can also continue
  with the old code.
- Finished rounds of `flow.repeat` do not count, because their records are deleted.
- During a rolling deployment, a worker with the old code may suspend a job that has taken the new
  branch. The job continues automatically when the old workers have stopped.
- `coord job wake` replays a waiting job immediately, so that `flow.deprecate_patch` makes its
  markers optional.
- After you have deprecated a patch, do not roll back to the code from before the patch. Optional
  markers no longer protect a job.
- If you restore a deleted `flow.deprecate_patch`, the jobs that passed its line meanwhile are
  suspended. `coord job resolve ID same --all` confirms that they took the new branch.
"""

import sys

from coord.workers.flows.note_codes import Topic
from coord.workers.flows.records import DETACHED, UNDOING, Kind, Record, Status
from coord.workers.flows.replay.calls import PATCH_LABEL, Call, TaskCalls
from coord.workers.flows.replay.run import Run
from coord.workers.jobs.fields.names import check_name


class Patches:
    """The patches of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def is_applied(self, task_calls: TaskCalls, name: str) -> bool:
        """Return whether this pass takes the new branch."""
        return (
            self._get_or_create_marker(task_calls, self._identify_pass(task_calls, name)).status
            is Status.DONE
        )

    def deprecate(self, task_calls: TaskCalls, name: str) -> None:
        """Make the marker of this pass optional; suspend a job that needs the old branch."""
        run = self._run
        call = self._identify_pass(task_calls, name)
        marker = self._get_or_create_marker(task_calls, call)
        if marker.status is not Status.DONE:
            problem = "is deprecated, but this job passed that line without the patch"
            fix = f'Keep `if flow.patch("{name}"):` and the old branch until such jobs have ended'
            run.confirm(call, Topic.DEPRECATED_PATCH, problem, fix, "same")
            marker = run.journal.keep(call.name, call.new_record(Status.DONE, run.now_unix_ms()))
        if marker.position != DETACHED:
            run.matcher.detach(call.name)

    def _identify_pass(self, task_calls: TaskCalls, name: str) -> Call:
        """Name this pass of a patch, and mark its record as reached."""
        run = self._run
        call = run.identify(Kind.PATCH, PATCH_LABEL + check_name("patch", name), None)
        call.name = task_calls.name(call.label)
        run.trail.reach(call.name)
        run.matcher.reach(call.name)
        run.trail.note_call(call, sys.exception())
        return call

    def _get_or_create_marker(self, task_calls: TaskCalls, call: Call) -> Record:
        """Return the marker of a pass, and create it if there is none."""
        run = self._run
        if marker := run.journal.records.get(call.name):
            return marker
        status = Status.ABANDONED if self._was_passed_before(task_calls) else Status.DONE
        run.journal.note_marker()
        return run.journal.keep(call.name, call.new_record(status, run.now_unix_ms()), is_lazy=True)

    def _was_passed_before(self, task_calls: TaskCalls) -> bool:
        """Return whether an earlier run has already executed the code beyond this point."""
        run = self._run
        if run.matcher.due or UNDOING in run.journal.records:
            return True
        if run.work.has_begun or run.journal.has_progressed:  # a cancellation is only the latter
            return False
        # Optional records, such as that of a wait which timed out, are history too.
        return run.matcher.was_idle or any(run.matcher.ahead(task_calls))
