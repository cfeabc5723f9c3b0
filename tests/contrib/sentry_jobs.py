"""A handler that uses Sentry in a process of the pool."""

import sentry_sdk

from tests.fixtures.process_tasks import Declined


def pay(user: str, card: str) -> None:
    sentry_sdk.init(release="test", default_integrations=False)
    sentry_sdk.add_breadcrumb(message=user, data={"unpicklable": lambda: None})
    sentry_sdk.set_user({"id": user})
    sentry_sdk.set_tag(user, "yes")
    raise Declined(code=51)
