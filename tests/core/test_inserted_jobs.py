"""The jobs of a bulk insert share their values, but behave like any other job."""

import copy
import dataclasses
import pickle

import pytest

from awa.core.job import InsertedJob


def through_pickle(job):
    return pickle.loads(pickle.dumps(job))


@pytest.mark.parametrize("copied", [copy.copy, copy.deepcopy, dataclasses.replace, through_pickle])
async def test_job_of_a_bulk_insert_can_be_copied(client, copied):
    _, job = await client.insert_many([{"n": 1}, {"n": 2}], kind="k")
    assert type(job) is InsertedJob
    assert copied(job) == job
