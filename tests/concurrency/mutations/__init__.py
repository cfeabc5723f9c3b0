"""Each guard of the engine, the change that removes it, and the test that must fail without it.

A guard that can be removed without a failing test may be unnecessary or untested. Each mutation
removes one guard in the test's own database (`Stage.rewrite`). Its test must then fail an
assertion, or raise the database error that the mutation names. The texts are copied from the SQL
files in src/awa. When a function changes and a text isn't found any more, the test fails and the
mutation must be updated.
"""

from tests.concurrency.mutations import (
    admitting,
    advancing,
    callbacks,
    changing,
    claiming,
    controlling,
    crashing,
    debouncing,
    ending,
    families,
    ignoring,
    keys,
    limiting,
    overtaking,
    passing,
    pruning,
    reading,
    repairing,
    resuming,
    ruling,
    scheduling,
    sealing,
    searching,
    snapshots,
    undoing,
    waking,
)

MUTATIONS = (
    *claiming.MUTATIONS,
    *admitting.MUTATIONS,
    *advancing.MUTATIONS,
    *snapshots.MUTATIONS,
    *sealing.MUTATIONS,
    *changing.MUTATIONS,
    *debouncing.MUTATIONS,
    *ending.MUTATIONS,
    *crashing.MUTATIONS,
    *ignoring.MUTATIONS,
    *keys.MUTATIONS,
    *limiting.MUTATIONS,
    *overtaking.MUTATIONS,
    *passing.MUTATIONS,
    *pruning.MUTATIONS,
    *reading.MUTATIONS,
    *scheduling.MUTATIONS,
    *searching.MUTATIONS,
    *callbacks.MUTATIONS,
    *controlling.MUTATIONS,
    *undoing.MUTATIONS,
    *repairing.MUTATIONS,
    *resuming.MUTATIONS,
    *ruling.MUTATIONS,
    *families.MUTATIONS,
    *waking.MUTATIONS,
)
