"""`awa worker run MODULE:CLIENT`: run jobs with the handlers of a module."""

import asyncio
import atexit
import gc
import importlib
import os
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.apps.commands.importing import import_error, load_module
from awa.apps.commands.script import Script, warn_if_script_failed
from awa.apps.commands.supervise import (
    STOPPING,
    fork_processes,
    report_errors,
    stopped_words,
    supervise,
)
from awa.apps.commands.worker_check import check
from awa.apps.commands.worker_connections import run_within_budget
from awa.apps.commands.worker_crashes import (
    crash_replies,
    prepare_for_crashes,
    replace_for_suspects,
    stand_in,
)
from awa.apps.commands.worker_databases import exported_url, select_databases, wait_for_schema
from awa.apps.commands.worker_list import list_processes
from awa.apps.commands.worker_replies import limit_lifetime, replies
from awa.apps.fleet.fleet import Fleet
from awa.apps.supervisor.link import CONFIG_VARIABLE, STAND_IN, ProcessConfig, SupervisorLink
from awa.apps.supervisor.policy import Policy
from awa.apps.worker.support.options import (
    MAX_WORKERS_MAX,
    OtherQueues,
    QueueOptions,
    queue_options,
)
from awa.core.all_queues import check_exceptions, with_all_queues
from awa.core.checks import QUEUE_DEFAULT, check_queue
from awa.core.db.own_pool import release_client_pools
from awa.core.errors import ValidationError, nearest
from awa.core.telemetry.metrics import read_metrics
from awa.toolkit.cli.logs import LogFormatOption, configure_logging, format_python_messages
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.session import Session, run_client
from awa.toolkit.cli.signals import stop_on_sigterm, until_stopped
from awa.toolkit.cli.values import memory_bytes, queue_spec, wrong
from awa.toolkit.sockets import listen

_ARGUMENT = "client"
_EXAMPLE = "write it like myapp.jobs:client"


def load_client(spec: str) -> AsyncClient:
    """Return the AsyncClient of MODULE:CLIENT. Raises ValidationError."""
    module_name, colon, name = spec.partition(":")
    if not (module_name and colon and name):
        is_celery = Path(*module_name.split("."), "celery.py").is_file()
        hint = f"Did you mean {module_name}.celery:app?" if is_celery else _EXAMPLE
        raise wrong(_ARGUMENT, f"{spec!r} doesn't name a module and its client", hint)
    module = load_module(module_name, _ARGUMENT, _EXAMPLE)
    try:
        attribute = getattr(module, name, None)
    except Exception as error:  # Django's client imports the project
        raise import_error(spec, error) from error
    if isinstance(attribute, AsyncClient):
        return attribute
    if isinstance(attribute, Client):
        attribute.close()  # the module may have used or started it
        attribute.aio._reset()
        return attribute.aio
    clients = sorted(
        n for n, value in vars(module).items() if isinstance(value, AsyncClient | Client)
    )
    if isinstance(attribute, getattr(sys.modules.get("celery"), "Celery", ())):
        # The module's own client, if it has just one, adds its tasks to the worker.
        native = load_client(f"{module_name}:{clients[0]}") if len(clients) == 1 else None
        client: AsyncClient = importlib.import_module("awa.contrib.celery").client_for(
            attribute, native
        )
        return client
    raise _no_client(module_name, name, attribute, clients)


def _no_client(module: str, name: str, attribute: object, clients: list[str]) -> ValidationError:
    if attribute is None:
        message = f"the module {module} has no {name!r}"
    else:
        message = (
            f"{module}:{name} is a {type(attribute).__name__}, not an awa.AsyncClient or Client"
        )
    close = nearest(name, clients) or next(iter(clients), None)
    hint = (
        f"Did you mean {module}:{close}?"
        if close
        else f"The module {module} contains no awa.AsyncClient."
    )
    return wrong(_ARGUMENT, message, hint)


app = typer.Typer(help="Run, list and check workers.", no_args_is_help=True)

ROLES: Final = ("worker", "maintenance")
PROCESSES_MAX: Final = 256

Queues = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME[=N][:OPTION=VALUE,…]",
        help="Run jobs of this queue, at most N at once. Repeatable. Options: rate (jobs "
        "started per second), deadline (seconds), and with --max-workers weight and min.",
    ),
]
AllQueues = Annotated[
    bool,
    typer.Option(
        "--all-queues",
        help="Also serve every other queue that has jobs of this application's kinds, including "
        "queues that appear later.",
    ),
]
AllQueuesSlots = Annotated[
    int | None,
    typer.Option(
        metavar="N",
        min=1,
        max=MAX_WORKERS_MAX,
        help="Number of additional slots that those other queues share. Default: 10, or "
        "--max-workers if that is lower.",
    ),
]
ExceptQueues = Annotated[
    list[str] | None,
    typer.Option(
        metavar="PATTERN",
        help="A queue that --all-queues leaves alone, such as one with its own worker. * matches "
        "any text. Repeatable.",
    ),
]
Processes = Annotated[
    int,
    typer.Option(
        metavar="N",
        min=1,
        max=PROCESSES_MAX,
        help="Number of worker processes. Each one has the slots given by --queue.",
    ),
]
MaxWorkers = Annotated[
    int | None, typer.Option(metavar="N", help="Number of slots that all queues share by weight.")
]
MaxJobs = Annotated[
    int | None,
    typer.Option(metavar="N", min=1, help="Replace a worker process after this many jobs."),
]
MaxMemory = Annotated[
    str | None,
    typer.Option(metavar="SIZE", help="Replace a worker process above this memory, such as 500MB."),
]
HealthPort = Annotated[
    int | None,
    typer.Option(
        min=0,
        max=65535,
        help="Serve /healthz, /readyz and /metrics on this port; 0 selects a free port.",
    ),
]
HealthHost = Annotated[
    str,
    typer.Option(help="The address of the health port. Default: all, as containers need it."),
]
Reload = Annotated[
    bool,
    typer.Option(
        "--reload", help="For development: restart when a Python file in this directory changes."
    ),
]
Burst = Annotated[bool, typer.Option("--burst", help="Exit when no job is due or running.")]
Application = Annotated[
    str,
    typer.Argument(
        metavar="MODULE:CLIENT",
        help="The module and the name of its client, fleet or Celery application, such as "
        "myapp.jobs:client.",
    ),
]


@app.command("run")
def run(
    context: typer.Context,
    client: Application,
    *,
    queue: Queues = None,
    all_queues: AllQueues = False,
    all_queues_slots: AllQueuesSlots = None,
    except_queue: ExceptQueues = None,
    max_workers: MaxWorkers = None,
    roles: Annotated[
        str,
        typer.Option(metavar="ROLES", help="worker, maintenance, or both, separated by a comma."),
    ] = ",".join(ROLES),
    processes: Processes = 1,
    max_jobs_per_process: MaxJobs = None,
    max_memory: MaxMemory = None,
    health_port: HealthPort = None,
    health_host: HealthHost = "",
    log_format: LogFormatOption = None,
    reload: Reload = False,
    burst: Burst = False,
) -> None:
    """Run jobs until Ctrl-C or SIGTERM. On shutdown, running jobs finish or are requeued.

    A supervisor restarts worker processes that crash or no longer respond. Maintenance runs in one
    more process, without handlers.
    """
    # Otherwise Python frees all objects at the end, which takes seconds on a busy machine.
    atexit.register(gc.freeze)
    options = options_of(context)
    queue_specs = [_spec(text) for text in queue or ()]
    role_names = _roles(roles)
    if burst:
        _check_burst(role_names, reload=reload)
    exceptions = check_exceptions(except_queue or (), "--except-queue")
    _check_all_queues(role_names, all_queues_slots, exceptions, all_queues=all_queues)
    max_bytes = None if max_memory is None else memory_bytes(max_memory, "--max-memory")
    limits = max_jobs_per_process, max_bytes
    has_both = set(role_names) == set(ROLES)
    if CONFIG_VARIABLE not in os.environ:
        forks = processes + 1 if has_both else processes  # maintenance has its own process
        context.obj = options = fork_processes(options, forks)
    link = SupervisorLink.from_environment()
    if link is None:
        with exported_url(options):
            configure_logging(log_format, debug=options.debug)
            health = None if health_port is None else listen(health_host, health_port)
            supervise(
                options,
                processes,
                health,
                reload=reload,
                burst=burst,
                maintenance_apart=has_both,
                policy=Policy(isolates_jobs=max_jobs_per_process == 1, is_recycled=any(limits)),
            )
        return
    role_names = link.config.roles(role_names)
    with report_errors(link, debug=options.debug):
        load = partial(_load_application, client, log_format, Script.current, debug=options.debug)
        application = select_databases(load(), options)
        if link.config.number == STAND_IN:
            stand_in(application, link)
        prepare_for_crashes(application, link, load, options)
        specs = []
        if "worker" in role_names:
            named = _queues(application, queue_specs)
            specs = with_all_queues(named, all_queues, all_queues_slots, exceptions)
        # Checked here for the output. The client checks it again.
        queues = queue_options(specs, max_workers)
        run_client(
            application,
            options,
            lambda session: work(session, queues, role_names, max_workers, link, limits=limits),
            must_fit=False,
            run_loop=partial(run_within_budget, application, link),
        )


app.command("list")(list_processes)
app.command("check")(check)


async def work(
    session: Session[AsyncClient],
    queues: Sequence[QueueOptions],
    roles: Sequence[str],
    max_workers: int | None = None,
    link: SupervisorLink | None = None,
    *,
    limits: tuple[int | None, int | None] = (None, None),
) -> None:
    """Start the client once the schema is migrated, wait for a signal, and shut down.

    `link` is the connection to the supervisor, and `limits` are the job and memory limits of the
    worker's `Lifetime`.
    """
    out = session.out
    client = session.client

    async def start() -> None:
        await wait_for_schema(client)
        await client.start(queues, max_workers=max_workers, roles=roles)
        in_loop = asyncio.get_running_loop().call_soon_threadsafe
        client._request_stop = partial(in_loop, stop.requested.set)
        if link is not None and any(limits):  # the queues claim after the next await
            limit_lifetime(client, limits, link)
        if link is not None:
            replace_for_suspects(client, link)

    with nullcontext(stop_on_sigterm(out)) if link else until_stopped(out, STOPPING) as stop:
        try:
            if await stop.begun(start()):
                if link is None or link.config.announce:
                    config = None if link is None else link.config
                    _announce(session, queues, roles, max_workers, config)
                if link is not None:
                    handlers = {**replies(client), **crash_replies(client)}
                    link.started(client.settings.shutdown_timeout_s, handlers)
                await stop.wait()
        finally:
            client._request_stop = None
    handed_back = await client.shutdown()
    if link is not None:
        link.send("metrics", read_metrics())
        link.send("stopped", handed_back)
        return
    session.if_interrupted = stopped_words(handed_back)
    if not stop.by_ctrl_c:
        out.event({"stopped": {"handed_back": handed_back}}, session.if_interrupted)
    stop.leave()


def _load_application(
    spec: str, log_format: LogFormatOption, script: Script | None, *, debug: bool
) -> AsyncClient:
    """Import the client and configure the log, here and in each process of its pool."""
    before_import = partial(format_python_messages, log_format)
    set_up_log = partial(configure_logging, log_format, debug=debug)
    before_import()
    release_client_pools()
    if script is not None:
        script.prepare()
    client = load_client(spec)
    try:
        client._load_tasks()
    except Exception as error:
        raise import_error("the tasks", error) from error
    set_up_log()
    warn_if_script_failed()
    import_module = partial(importlib.import_module, spec.partition(":")[0])
    if script is not None:
        client.tasks.process_setup.insert(0, script.prepare)
    client.tasks.process_setup += [before_import, release_client_pools, import_module, set_up_log]
    client.tasks.process_setup.append(warn_if_script_failed)
    return client


def _spec(text: str) -> dict[str, Any]:
    spec = queue_spec(text)
    check_queue(spec["queue"], field="--queue")
    return spec


def _roles(text: str) -> list[str]:
    roles = [role.strip() for role in text.split(",") if role.strip()]
    for role in roles:
        if role not in ROLES:
            raise ValidationError(
                f"--roles has the unknown role {role!r}", hint=f"expected one of {', '.join(ROLES)}"
            )
    if not roles:
        raise ValidationError("--roles is empty", hint=f"expected one of {', '.join(ROLES)}")
    return roles


def _check_burst(roles: Sequence[str], *, reload: bool) -> None:
    if reload:
        raise ValidationError("--burst exits, but --reload waits for changes", hint="choose one")
    if "worker" not in roles:
        raise ValidationError("--burst needs the role worker", hint="add it to --roles")


def _check_all_queues(
    roles: Sequence[str], slots: int | None, exceptions: Sequence[str], *, all_queues: bool
) -> None:
    if exceptions and not all_queues:
        raise ValidationError("--except-queue needs --all-queues", hint="add that option")
    if slots is not None and not all_queues:
        raise ValidationError("--all-queues-slots needs --all-queues", hint="add that option")
    if all_queues and "worker" not in roles:
        raise ValidationError("--all-queues needs the role worker", hint="add it to --roles")


def _queues(client: AsyncClient, specs: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the given queues, or the queues of the registered tasks."""
    if (complete := getattr(client, "_complete_queues", None)) is not None:  # Celery's defaults
        return list(complete(specs))
    if specs:
        return specs
    named = client.tasks.queues()
    return [{"queue": name} for name in sorted(named or {QUEUE_DEFAULT})]


def _own_queues(client: AsyncClient) -> set[str]:
    """Return the queues that the application uses."""
    if hasattr(client, "_complete_queues"):  # Celery also declares queues without tasks
        return {spec["queue"] for spec in _queues(client, [])}
    return client.tasks.queues()


def _announce(
    session: Session[AsyncClient],
    queues: Sequence[QueueOptions],
    roles: Sequence[str],
    max_workers: int | None,
    config: ProcessConfig | None,
) -> None:
    if config is not None and config.maintenance_apart:
        roles = ROLES
    others = next((options for options in queues if isinstance(options, OtherQueues)), None)
    named = [options for options in queues if options is not others]
    widths = {options.queue: options.max_workers for options in named}
    running: dict[str, Any] = {"queues": widths, "roles": list(roles)}
    if max_workers is not None:
        running["max_workers"] = max_workers
    if others is not None:
        running["all_queues_slots"] = others.max_workers
        running["except_queues"] = list(others.exceptions)
    activity = _activity(named, others, roles, max_workers)
    words = f"{activity[:1].upper()}{activity[1:]}."
    if config is not None and config.processes > 1:
        running["processes"] = config.processes
        words = f"{config.processes} processes, each {activity}."
    is_selective = "worker" in roles and others is None
    if is_selective and (left_out := sorted(_own_queues(session.client) - widths.keys())):
        running["left_out_queues"] = left_out
        words = f"{words} Left out by --queue: {', '.join(left_out)}."
    words = f"{words} Ctrl-C stops."
    if isinstance(session.client, Fleet):
        running["databases"] = list(session.client._served)
        words = f"Databases: {', '.join(running['databases'])}. {words}"
    if config is not None and config.health_url is not None:
        running["health_url"] = config.health_url
        words = f"{words} Health checks and metrics: {config.health_url}"
    session.out.event({"running": running}, words)


def _activity(
    queues: Sequence[QueueOptions],
    others: OtherQueues | None,
    roles: Sequence[str],
    max_workers: int | None,
) -> str:
    parts = []
    if "worker" in roles:
        names = ", ".join(
            f"{options.queue} ({options.max_workers} at a time)" for options in queues
        )
        limit = f", {max_workers} together" if max_workers is not None else ""
        rest = ""
        if others is not None:
            excepted = f" except {', '.join(others.exceptions)}" if others.exceptions else ""
            rest = f", and on all other queues{excepted} ({others.max_workers} at a time),"
        parts.append(f"working on {names}{limit}{rest}")
    if "maintenance" in roles:
        parts.append("running maintenance when elected")
    return " and ".join(parts).removesuffix(",")
