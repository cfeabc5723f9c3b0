"""The times and limits by which a supervisor acts."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """When the supervisor restarts or replaces a process."""

    check_interval_s: float = 5.0
    drain_interval_s: float = 0.2
    """The interval between checks of a process that waits for its jobs to end."""
    draining_max_processes: int = 3
    """A process is recycled only while fewer of its predecessors are finishing jobs."""
    predecessors_max_processes: int = 6
    """The most predecessors that a process ever has. Those above the previous limit are for hung
    handlers, which can keep a queue from running at all."""
    replacement_wait_s: float = 5.0
    """A replacement that has waited this long is reported, and the job limit yields."""
    waiver_s: float = 60.0
    """The job limit yields for this long. Then the process tries again to finish its jobs."""
    isolates_jobs: bool = False
    """The job limit is 1. Jobs may rely on that, so it never yields."""
    is_recycled: bool = False
    """There is a job or memory limit. The host's memory is then sized for
    `draining_max_processes`, so hung handlers get no further processes."""
    backoff_s: float = 1.0
    backoff_max_s: float = 60.0
    stable_after_s: float = 60.0
    """After this time, a crash doesn't count as a repetition of the previous one."""
    lost_slots_max_s: float = 60.0
    """A lost handler or an abandoned call counts as hung at this age. Some only return late."""
    abandoned_max_threads: int = 100
    """This many hung calls are too many, and so is one for each slot."""
    abandoned_urgent_factor: int = 10
    """A process with this multiple of too many calls is replaced at once, whatever their age."""
    blocked_max_s: float = 300.0
    """A process whose event loop hasn't responded for this long is killed."""
    start_max_s: float = 300.0
    """A process that hasn't started by then is replaced. The next one gets twice as long."""
