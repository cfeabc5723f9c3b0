"""Awa's promises about its jobs, however features are combined."""

from collections import Counter
from dataclasses import replace

from tests.concurrency.features import families
from tests.concurrency.features.scene import ENDED, QUEUES, RENAMED, Memory, Operation, Seen

# What an undo may restore, besides tags and the state.
VALUES = ("queue", "priority", "run_at", "max_attempts", "args", "name", "most")
HOLDING_KINDS = {"cancel", "dedupe", "erase", "reschedule", "move_queue", "edit_args", "set_kind"}
HOLDING_KINDS |= {"set_concurrency"}


def unique_key(name, args, caller):
    """Return what makes two calls duplicates, or None if the task isn't unique."""
    kind = name.removesuffix(RENAMED)
    if kind == "once":
        return name, args["n"], args["tenant"], args.get("full", False)
    if kind == "scoped":
        return name, args["n"], caller
    return (name, args["n"]) if kind in ("replaced", "keyed", "flow") else None


def key_of(job: Seen):
    return unique_key(job.name, job.args, job.caller)


def holder(memory: Memory, kind, args, caller=None) -> Seen | None:
    """Return the job of which a call is a duplicate."""
    key = unique_key(kind, args, caller)
    unended = (job for job in memory.jobs.values() if job.state not in ENDED)
    return next((job for job in unended if key and key_of(job) == key), None)


def check_jobs(memory: Memory):
    """Check what holds after every action."""
    jobs = memory.jobs.values()
    keys = Counter(key_of(job) for job in jobs if job.state not in ENDED)
    assert all(n == 1 for key, n in keys.items() if key), f"duplicates of a unique job: {keys}"
    running = Counter(job.key for job in jobs if job.state == "running" and job.key)
    for key, n in running.items():
        most = max(job.most for job in jobs if job.state == "running" and job.key == key)
        assert n <= most, f"too many jobs of a key run: {running}"
    for job in jobs:
        if job.id in memory.cancelled:
            assert job.state == "cancelled", f"restarted without a later retry or undo: {job}"
        if job.kind in ("keyed", "child") and job.most is not None:
            assert job.key == f"tenant-{job.args['tenant']}", f"outdated concurrency key: {job}"
        if "_awa_awaits" in job.metadata:
            first = memory.started_with.setdefault(job.id, job.args)
            assert job.args == first, f"a started workflow has new arguments: {job}"
    families.check_windows(memory)


def check_untouched(before, memory: Memory, changed):
    """Check that an operation has changed no job that it doesn't report."""
    for id_, job in before.items():
        now = memory.jobs.get(id_)
        is_superseded = now is not None and now.is_superseded and job.state not in ENDED
        if id_ not in changed and not job.is_related and not is_superseded:
            assert now == job, f"an unreported change: {job}"


def check_operation(operation: Operation, spec, before, memory: Memory):
    """Check that jobs have the values of the spec, and that none runs again only to expire."""
    for id_, change in operation.changes.items():
        job = change.after
        if operation.kind == "rerun":
            assert job == change.before, f"a rerun has changed its original: {job}"
            continue
        for name in spec.keys() & {"queue", "priority"}:
            assert getattr(job, name) == spec[name], f"job {id_} lacks its new {name}"
        assert job.name == spec.get("kind", job.name), f"job {id_} lacks its new kind"
        assert job.most == spec.get("limit", job.most), f"job {id_} lacks its new limit"
        if operation.kind == "dedupe":
            _check_duplicate(change.before, spec["per"], memory)
        if operation.kind.startswith("retry"):
            check_retried(job)
    for id_ in memory.jobs.keys() - before.keys():
        check_retried(memory.jobs[id_])


def _check_duplicate(job: Seen, per, memory: Memory):
    def value(one):
        return one.name, per == "kind" or one.args[per.removeprefix("arg:")]

    waiting = [one for one in memory.jobs.values() if one.state not in ENDED and not one.is_expired]
    assert value(job) in map(value, waiting), f"no job is left in place of {job}"
    assert job.parent is None, f"a child was cancelled as a duplicate: {job}"


def check_retried(job: Seen):
    assert not job.is_expired, f"a retried job will expire at once: {job}"


def check_undo(undone: Operation, undo: Operation, refused, before, memory: Memory):
    """Check that an undo restores all jobs that are unchanged, and overwrites nothing newer.

    `refused` are the jobs that it may leave out although they are unchanged.
    """
    for id_, change in undone.changes.items():
        job = before.get(id_)
        if id_ in undo.changes:
            _check_restored(change, job, memory)
            is_exact = undo.changes[id_].version == change.left_version
            if is_exact:
                memory.versions[id_] = change.version
                undo.changes[id_] = replace(undo.changes[id_], left_version=change.version)
        elif job is not None and id_ not in refused and change.before.state != "running":
            is_unchanged = memory.versions[id_] == change.left_version
            may_stay = job.is_related or (job.is_early and job.run_at != change.before.run_at)
            assert not is_unchanged or may_stay, f"an unchanged job isn't restored: {job}"


def _check_restored(change, job: Seen, memory: Memory):
    now = memory.jobs[job.id]
    if memory.replacements[job.id] != change.replacements:
        moved_back = replace(job, queue=QUEUES[0], metadata=now.metadata)  # as the call has asked
        assert now == moved_back != job, f"undone after a replacement: {job}"
    # A child is due when it gets its turn, and a workflow is woken to queue for its key.
    is_woken = now.metadata.get("_awa_awaits", {}) is None and now.state == "available"
    has_turns = is_woken or any("_awa_turn" in one.metadata for one in (job, now))
    for name in VALUES:
        if has_turns and name == "run_at":
            continue
        old, left, found, new = (
            getattr(one, name) for one in (change.before, change.after, job, now)
        )
        if new != found:
            assert found == left, f"the undo overwrites a newer {name}: {job}"
        if old != left:
            assert new == old, f"the undo doesn't restore {name}: {now}"
    if job == change.after and not has_turns:
        assert now == change.before, f"the undo isn't exact: {now}, was {change.before}"


def check_start(job: Seen, memory: Memory):
    """Check that a claimed job may start."""
    if job.kind == "ordered" and job.id not in memory.left_line:
        line = {other.id for other in memory.jobs.values() if other.key == job.key}
        assert job.id == min(line - memory.left_line), f"out of order: {job}"
    rule = memory.rule
    if rule is not None and rule.kind in ("cancel", "hold"):
        assert job.name != rule.filter["kind"], f"a job passes the rule {rule.kind}: {job}"


def check_held(started, selected):
    """Check that no job starts unchanged after the submission of its operation."""
    assert not set(started) & set(selected), f"selected jobs have started unchanged: {started}"


def check_rate(claimed, starts, rate):
    """Check that a rate is used up by the jobs that start, and by no others."""
    assert starts <= rate, f"{starts} jobs have started at a rate of {rate}"
    if claimed.throttle is not None and claimed.throttle.why == "rate" and claimed.throttle.again_s:
        assert starts == rate, f"the rate of {rate} is used up by {starts} starts"
