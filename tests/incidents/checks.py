"""The promises that every night must keep. Each check compares Awa with the handlers' records."""

from collections import Counter, defaultdict
from itertools import pairwise
from math import inf

from tests.incidents.night import Crashes, Fails, Limits

LOST = ("failed", "expired")
FAILURES = ("error", "timeout", "later")
# The findings that a night lists in its `incidents`.
INCIDENTS = {"breaker_open", "flood", "kind_crashes"}


def count(night, played, ends, until_s):
    """Return how many jobs have ended in one of these ways, except those of kinds that crash."""
    jobs, crashing = night.jobs, night.crashing_kinds
    return sum(
        end in ends and at_s <= until_s and jobs[number][1].kind not in crashing
        for number, (end, at_s) in played.ends.items()
    )


def nine_tenths_complete(night, played, unprotected):
    """While half of the calls fail, a breaker delays jobs, so they may complete after the night."""
    delays = any(isinstance(one, Fails) and one.share >= 0.5 for one in night.troubles)
    with_ = count(night, played, ["completed"], inf if delays else night.length_s)
    without = count(night, unprotected, ["completed"], night.length_s)
    assert with_ >= 0.9 * without, f"{with_} jobs completed with protection, {without} without"


def no_more_jobs_fail(night, played, unprotected):
    """A job that expires during a recovery hasn't failed, but is missing from the nine tenths."""
    with_, without = (count(night, p, ["failed"], night.length_s) for p in (played, unprotected))
    assert with_ <= without, f"{with_} jobs failed with protection, {without} without"
    if night.loses_no_job:
        lost = count(night, played, LOST, inf)
        assert lost == 0, f"{lost} jobs failed with protection, {without} without"


def no_job_starts_before_its_time(night, played, unprotected):
    calls = sorted(played.calls, key=lambda call: call.job)
    early = [
        (call, following)
        for call, following in pairwise(calls)
        if call.job == following.job
        and call.asked_s is not None
        and following.began_s < call.ended_s + call.asked_s - 0.001
    ]
    assert not early, f"{len(early)} attempts began early, such as the second of {early[0]}"


def incidents_begin_and_end_once(night, played, unprotected):
    episodes = defaultdict(list)
    for notice in played.notices:
        if notice["finding"]["code"] in INCIDENTS:
            episodes[notice["episode"]].append(notice)
    for notices in episodes.values():
        events = [notice["event"] for notice in notices if notice["event"] != "worsened"]
        assert events == ["began", "ended"], f"{notices[0]['finding']['title']}: {events}"


def incidents_name_their_cause(night, played, unprotected):
    names = {name for traffic in night.traffic for name in (traffic.kind, traffic.tenant)}
    began = [notice["finding"] for notice in played.notices if notice["event"] == "began"]
    reported = Counter(
        (finding["code"], name)
        for finding in began
        if finding["code"] in INCIDENTS
        for name in [name for name in names if name in finding["title"]] or [finding["title"]]
    )
    if night.incidents is not None:
        assert reported == Counter(night.incidents), f"reported incidents: {dict(reported)}"
        return
    causes = Counter(
        ("kind_crashes" if isinstance(trouble, Crashes) else "breaker_open", trouble.kind)
        for trouble in night.troubles
        if not isinstance(trouble, Limits)
    )
    # Each period of a quota is a short outage for jobs that name no time, or that have at most one
    # attempt left.
    refusals = Counter(call.job for call in played.calls if call.result in FAILURES)
    jobs = night.jobs
    losing = {
        jobs[n][1].kind for n, used in refusals.items() if used + 1 >= jobs[n][1].max_attempts
    }
    for quota in (t for t in night.troubles if isinstance(t, Limits)):
        if not quota.names_time or quota.kind in losing:
            causes["breaker_open", quota.kind] += (quota.until_s - quota.from_s) // quota.period_s
    unfounded = {
        cause: times for cause, times in (reported - causes).items() if "flood" not in cause
    }
    assert not unfounded, f"reported without a cause: {unfounded}"


def summaries_count_the_jobs(night, played, unprotected):
    """Compare each summary of an outage with the jobs that the outage has met."""
    opened = {}
    for event in played.timeline:
        value = event["subject"], event["details"].get("value")
        if event["action"] == "rule.opened":
            assert value not in opened, f"opened twice: {event['description']}"
            opened[value] = event["at_s"]
        elif event["action"] == "rule.closed":
            _check_summary(night, played, event, opened.pop(value))
    assert not opened, f"never closed: {opened}"


def _check_summary(night, played, event, opened_s):
    """The records don't show exactly where an outage began, so each number gets two bounds."""
    details, closed_s, slack_s = event["details"], event["at_s"], played.slack_s
    kinds = [details["value"]] if details["value"] else details["filter"]["kinds"]
    jobs = {n: at_s for n, (at_s, traffic) in enumerate(night.jobs) if traffic.kind in kinds}
    ends = {number: played.ends.get(number, ("waiting", inf)) for number in jobs}
    failures = [call for call in played.calls if call.job in jobs and call.result in FAILURES]
    surely = {n for n, at_s in jobs.items() if opened_s < at_s < closed_s - slack_s}
    surely |= {call.job for call in failures if opened_s < call.ended_s < closed_s - slack_s}
    perhaps = {n for n, at_s in jobs.items() if at_s <= closed_s and ends[n][1] > opened_s}
    perhaps |= {call.job for call in failures if call.ended_s < closed_s}

    def fates(number):
        """Return each name under which a job may be counted."""
        end, at_s = ends[number]
        possible = {end} if at_s < closed_s else set()
        if at_s >= closed_s - slack_s:
            possible.add("waiting")
            enqueued_s, traffic = night.jobs[number]
            if enqueued_s + (traffic.expires_s or inf) <= closed_s + slack_s:
                possible.add("expired")
        return possible

    counted = {name: {name} for name in ("completed", "waiting", *LOST)}
    for name, members in (counted | {"delayed": {"completed", "waiting"}}).items():
        least = sum(fates(number) <= members for number in surely)
        most = sum(bool(fates(number) & members) for number in surely | perhaps)
        assert least <= details.get(name, 0) <= most, (
            f"{event['description']}, but {least} to {most} jobs were {name}"
        )


CHECKS = (
    nine_tenths_complete,
    no_more_jobs_fail,
    no_job_starts_before_its_time,
    incidents_begin_and_end_once,
    incidents_name_their_cause,
    summaries_count_the_jobs,
)
