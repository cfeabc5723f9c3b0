"""The service of the guide to paid APIs keeps the promises that the page's outputs don't show."""

import psycopg
import pytest
from psycopg import sql

import awa
from tests.conventions.walk import ROOT
from tests.docs.model_api import model_api
from tests.docs.pages import blocks

TENANT_DATA = "acme|The ship leaves|s3://files"


def tables_with_tenant_data(url: str) -> list[str]:
    search = sql.SQL("SELECT FROM awa.{} t WHERE t::text ~ %s LIMIT 1")
    with psycopg.connect(url, autocommit=True) as conn:
        tables = conn.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'awa'").fetchall()
        return [
            table
            for (table,) in tables
            if conn.execute(search.format(sql.Identifier(table)), [TENANT_DATA]).rowcount
        ]


@pytest.mark.long
@pytest.mark.slow
async def test_service_pays_once_for_each_document_and_its_erasure_leaves_nothing(
    sandbox, empty_database_url
):
    page = blocks(ROOT / "docs/guide/paid-apis.md")
    erasure = next(n for n, block in enumerate(page) if "awa bulk erase" in block.text)
    with model_api(sandbox) as api:
        for block in page[:erasure]:
            await sandbox.run(block)
    limited, repeated, *of_reindex = api.keys
    assert limited == repeated
    assert len({limited, *of_reindex}) == 1 + len(of_reindex) == 4

    async with awa.AsyncClient(empty_database_url) as client:
        *reindexed, uploaded = await client.list_jobs(kind="summarize")
    assert (uploaded.attempt, uploaded.priority) == (1, 2)
    assert [job.priority for job in reindexed] == [4, 4, 4]

    assert tables_with_tenant_data(empty_database_url)
    await sandbox.run(page[erasure])
    assert tables_with_tenant_data(empty_database_url) == []
