"""The database knows the traits that the classes of the kinds declare."""

from awa.batch.kinds import KINDS, traits


def test_sql_of_the_traits_is_up_to_date():
    assert traits.FILE.read_text() == traits.source(), "run make wording"


def test_new_kind_joins_the_lists_of_its_traits(monkeypatch):
    class Shred(KINDS["discard"]):
        name = "shred"

    monkeypatch.setitem(KINDS, Shred.name, Shred)
    assert traits.source().count("shred") >= 3
    assert "('discard', 'shred', NULL, false)" in traits.source()
