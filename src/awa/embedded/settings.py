"""The settings of an embedded server."""

from collections.abc import Mapping
from pathlib import Path

from awa.core.errors import AwaError

DEFAULTS: Mapping[str, str] = {
    "shared_buffers": "256MB",
    "max_connections": "200",
    "max_wal_size": "2GB",
    "checkpoint_timeout": "15min",
    "random_page_cost": "1.1",
    "jit": "off",
    "timezone": "UTC",
    "log_timezone": "UTC",
    "log_line_prefix": "%m [%p] ",
    "log_startup_progress_interval": "1s",  # startup keeps waiting while recovery logs progress
    "unix_socket_permissions": "0700",
    # Before PostgreSQL 18, a stop waits this long for a client that connects meanwhile and sends
    # nothing, as on a blocked event loop. It must be shorter than the time limits of a stop.
    "authentication_timeout": "10s",
}
MANAGED = frozenset(
    {
        "port",
        "listen_addresses",
        "unix_socket_directories",
        "data_directory",
        "hba_file",
        "external_pid_file",
        "logging_collector",
        "log_destination",
    }
)


def refuse_managed(settings: Mapping[str, str]) -> None:
    """Raise AwaError for a setting that this package manages."""
    refused = sorted(MANAGED.intersection(settings))
    if refused:
        raise AwaError(
            f"the embedded server sets {', '.join(refused)} itself",
            hint="remove it; for TCP, use tcp_port",
        )


def server_settings(
    settings: Mapping[str, str], *, socket_dir: Path, port: int, tcp: bool, lz4: bool
) -> dict[str, str]:
    """Return the defaults, the given settings, and those that this package manages."""
    compression = "lz4" if lz4 else "pglz"
    return {
        **DEFAULTS,
        "default_toast_compression": compression,
        "wal_compression": compression,
        **settings,
        "unix_socket_directories": str(socket_dir),
        "port": str(port),
        "listen_addresses": "127.0.0.1" if tcp else "",
    }
