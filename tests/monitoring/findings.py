"""Situations for the doctor to examine, and its findings."""

from awa.monitoring.diagnosing.diagnosis import examine
from awa.monitoring.findings import Finding, Severity

# A worker that serves the queue email, and a leader that keeps the statistics up to date.
HEALTHY = """
    INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, heartbeat_at, schema_version)
    VALUES ('00000000-0000-0000-0000-000000000001', 'worker-1', 1, '', '{maintenance,worker}',
            '{"email": 10}', now() + interval '1 hour', 64);
    INSERT INTO awa.leases (name, holder, acquired_at, expires_at)
    VALUES ('maintenance', '00000000-0000-0000-0000-000000000001', now() - interval '1 hour',
            now() + interval '1 hour');
    UPDATE awa.activity_state SET until = now() + interval '1 hour';
"""
FOLLOW_UP = """
    INSERT INTO awa.owed_follow_ups (owed_at, job_id, kind, queue, priority, attempt, max_attempts,
                                     args, tags, metadata, errors, run_at, created_at)
    VALUES (now() - interval '10 minutes', 1, 'send_email', 'email', 2, 1, 1,
            '{}', '{}', '{}', '[]', now(), now());
"""
UNKNOWN_KIND = """
    INSERT INTO awa.deferred_jobs (job_id, created_at, run_at, unknown_until, priority, state,
        queue,
                                   kind, args, errors)
    VALUES (1, now(), now() + interval '1 minute', now() + interval '1 minute', 2, 'scheduled',
            'email', 'send_sms', '{}', '[{"kind": "UnknownJobKind", "at": "2026-06-01 09:30Z"}]');
"""
FAILURES = """
    INSERT INTO awa.activity (at, scope, name, seconds, arrived, started, completed, failed,
                              retried, cancelled, other, pickup, run)
    VALUES (now(), 'queue', 'default', 10, 0, 100, 70, 5, 25, 0, 0, '{}', '{}')
"""
DOWN = Finding("down", Severity.PROBLEM, "Charges fail", "All of them.", "Fix it.", kind="charge")


async def open_findings(world):
    return [one for one in await examine(world.conn, stale_after_s=600) if one.severity != "ok"]


async def fail(world, kind, jobs=1, error="ConnectionError", **options):
    await world.enqueue(jobs, "email", kind=kind, **{"max_attempts": 1} | options)
    entry = {"kind": error, "error": "ada@example.org was refused"}
    await world.finish(await world.claim(queue="email"), "failed", error=entry)
