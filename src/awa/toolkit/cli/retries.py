"""The question before the retry of a single job."""

from awa.core.query.advising import reruns
from awa.toolkit.cli.output import confirm
from awa.toolkit.cli.session import Session


async def confirm_if_copied(session: Session, job_id: int, *, yes: bool) -> None:
    """At a terminal, ask before repeating the work of a rerun's copy. Raises NotConfirmed."""
    if yes or not session.out.can_ask:
        return
    async with session.connection() as conn:
        warning = await reruns.retry_warning(conn, job_id)
    if warning:
        session.out.warn([warning])
        confirm(session.out, f"Retry job {job_id} anyway?")
