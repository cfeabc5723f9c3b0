"""Every guard is needed: its proof fails without it."""

import pytest

from awa.core.db.errors import is_transient
from awa.core.errors import AwaError
from tests.proofs.mutations import MUTATIONS
from tests.proofs.mutations.base import Mutation
from tests.proofs.stage import Stage

pytestmark = pytest.mark.lanes


@pytest.mark.sample(12)
@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.guard)
async def test_proof_fails_without_its_guard(stage: Stage, mutation: Mutation) -> None:
    await stage.rewrite(mutation.rewrites)
    with pytest.raises((AssertionError, AwaError, pytest.fail.Exception)) as failure:
        await mutation.proof(stage)
    # An AssertionError or a deadlock; any other error would mean that the mutation is not valid
    # SQL.
    broken = isinstance(failure.value, AssertionError | pytest.fail.Exception)
    assert broken or is_transient(failure.value)


def test_mutation_names_are_unique() -> None:
    names = [mutation.guard for mutation in MUTATIONS]
    assert len(set(names)) == len(names)
