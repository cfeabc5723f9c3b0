"""Applications' copies of `deploy/app/sso.py` from 0.10.0 keep working."""

import os
import runpy
import subprocess

import pytest

from tests.contrib.oidc_provider import USER, console, running_provider
from tests.upgrades.releases import ROOT

RELEASED_FILE = "8a936206441af4e21887be1655ae2aa8cea463ee:deploy/app/sso.py"


@pytest.fixture
def copy(tmp_path):
    is_required = os.environ.get("AWA_TEST_UPGRADES") == "required"
    command = ["git", "-C", str(ROOT), "show", RELEASED_FILE]
    shown = subprocess.run(command, capture_output=True, check=is_required)
    if shown.returncode:
        pytest.skip("the release 0.10.0 isn't in a git repository here")
    copy = tmp_path / "sso.py"
    copy.write_bytes(shown.stdout)
    return copy


# PyJWT 2.16 deprecates a call in the copy.
@pytest.mark.filterwarnings("ignore:Passing a key that is not a jwt.Key")
async def test_released_function_still_signs_users_in(database_url, copy, monkeypatch):
    with running_provider() as provider:
        monkeypatch.setenv("OIDC_ISSUER", provider.url)
        monkeypatch.setenv("OIDC_CLIENT_ID", "console")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        async with console(database_url, runpy.run_path(str(copy))["authenticate"]) as send:
            caller = (await send(provider.token())).json()
            assert (caller["actor"], caller["role"]) == (USER, "admin")
            assert (await send(provider.token(groups=[]))).status_code == 403
            assert (await send(provider.token(aud="another-client"))).status_code == 401
