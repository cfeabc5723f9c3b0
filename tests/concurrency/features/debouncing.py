"""The promises of `debounce`, as docs/guide/unique-jobs.md makes them."""

from datetime import timedelta

import awa

KIND = "debounced"
# Neither time passes by itself during a test.
DEBOUNCE = awa.Debounce("{tenant}", seconds=timedelta(days=1), max_seconds=timedelta(days=2))
REACH_MAX_SECONDS = "; ".join(
    f"""UPDATE awa.{table} SET created_at = created_at - interval '3 days'
         WHERE starts_with(kind, '{KIND}')"""
    for table in ("ready_entries", "deferred_jobs", "finished_jobs")
)
WAITING = {"scheduled", "available", "retryable"}


class Calls:
    """The history of the jobs of debounced calls. A later call never has a lower id."""

    def __init__(self):
        self.keys: dict[int, str] = {}
        self.started: set[int] = set()
        self.overdue: set[int] = set()
        # The jobs that an operator has copied, revived, or given another kind, key or limit.
        self.exempt: set[int] = set()

    def follow(self, before, jobs):
        """Check the changes between two looks at the jobs, and remember them."""
        for job in jobs.values():
            if job.kind == KIND and job.id not in before and job.id not in self.keys:
                self.exempt.add(job.id)
            elif job.kind == KIND and job.id in before:
                self._follow_job(before[job.id], job)

    def _follow_job(self, old, job):
        is_revived = old.state in ("failed", "cancelled") and job.state != old.state
        if is_revived or (old.name, old.key, old.most) != (job.name, job.key, job.most):
            self.exempt.add(job.id)
        newer = {id_ for id_ in self._jobs_of(job.key) if id_ > job.id}
        if job.state == "running" != old.state:
            self.started.add(job.id)
            overtaken_by = (newer & self.started) - self.exempt
            assert not overtaken_by or job.id in self.exempt, f"old arguments run last: {job}"
        if job.is_superseded and not old.is_superseded:
            assert job.id in self.started | self.overdue, f"superseded, not replaced: {job}"
            assert newer or self.exempt, f"the last call is lost: {job}"

    def _jobs_of(self, key):
        return [id_ for id_, called_with in self.keys.items() if called_with == key]

    def check_call(self, result, args, priority, before, jobs):
        """Check which job a call has gone to, and when that job is due."""
        job, old = jobs[result.id], before.get(result.id)
        assert (job.name, job.args, job.priority) == (KIND, args | {"full": False}, priority)
        assert (job.key, job.most, job.attempt) == (key_of(args), 1, 0)
        assert result.insertion == ("replaced" if old else "inserted")
        if job.id in self.overdue:
            assert (job.state, job.run_at) == ("available", job.created_at + DEBOUNCE.max_seconds)
        else:
            assert job.state == "scheduled", f"the job doesn't wait for more calls: {job}"
            assert round((job.run_at - job.created_at) / DEBOUNCE.seconds) == 1
        if old:
            assert (job.queue, job.tags) == (old.queue, old.tags)
            assert job.id not in self.started - self.exempt, f"a started job is replaced: {job}"
        for id_ in (jobs.keys() & self._jobs_of(job.key)) - self.exempt - {job.id}:
            other = jobs[id_]
            if other.state in WAITING and job.id not in self.exempt:
                assert id_ in self.started | self.overdue, f"not replaced: {other}"
                assert old or other.state == "available", f"not superseded: {other}"


def key_of(args):
    """Return the concurrency key of a call."""
    return f"debounce:{KIND}:{args['tenant']}"
