"""Import the application's module that a command line names."""

import importlib
import sys
from pathlib import Path
from types import ModuleType

from awa.apps.worker.attempts.stacks import line_of_import_error
from awa.core.errors import AwaError, no_database
from awa.toolkit.cli.options import URL_VARIABLES
from awa.toolkit.cli.values import wrong


class ImportFailed(AwaError):
    """The module raised an error while it was imported."""

    code = "import_failed"


def load_module(name: str, argument: str, hint: str) -> ModuleType:
    """Import a module, also from the current directory.

    If there is no such module, the error names the command's `argument` and gives the `hint`.
    """
    here = str(Path.cwd())
    if here not in sys.path:
        sys.path.insert(0, here)
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        if error.name is not None and (name == error.name or name.startswith(f"{error.name}.")):
            message = f"there is no module {error.name!r} in {here}"
            raise wrong(argument, message, hint) from None
        raise import_error(name, error) from error
    except Exception as error:
        raise import_error(name, error) from error
    except SystemExit as error:
        if error.code:
            raise
        raise ImportFailed(
            f"importing {name} ended the program, because it called sys.exit()",
            hint='move that code below if __name__ == "__main__":',
        ) from error


def import_error(name: str, error: Exception) -> AwaError:
    """Return the error to report for an exception that an import has raised."""
    if isinstance(error, AwaError):
        return error
    if isinstance(error, KeyError) and error.args[0] in URL_VARIABLES:
        return no_database()
    line = line_of_import_error(error)
    config = f" ({line})" if line else ""
    return ImportFailed(
        f"importing {name} failed: {type(error).__name__}: {error}{config}",
        hint="run it again with --debug to see the traceback",
    )
