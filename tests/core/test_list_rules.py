"""Whatever shape a table has, the list reader selects the right values or refuses the file."""

import csv
import io
from random import Random

from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.core.lists.list_files import ListReader

TABLES = 1_000
NAMES = ["customer_id", "Customer ID", "customerId", "customer.id"]
OTHER_NAMES = ["id", "order_id", "Name", "Amount", "customer"]
TITLES = ["Customers", "Customer ID", "Report of 26 December", "# Exported: 2026-12-26", "2026"]
TOTALS = ["Total", "Grand total", "SUM", "Summe:", "Count", "Subtotal"]


def table(random: Random) -> tuple[list[list[str]], list[str]]:
    """Return rows and their customers. No other cell has a value of a customer."""
    customers = [str(n) for n in random.sample(range(1_000, 30_000), random.randint(1, 30))]
    if random.random() < 0.2:
        customers = [random.choice(["acme", "web3", "Ng "]) + chr(97 + n) for n in range(5)]
    others = random.sample(OTHER_NAMES, random.randint(0, 3))
    at = random.randint(0, len(others))

    def row(cell: str, rest: list[str]) -> list[str]:
        return [*rest[:at], cell, *rest[at:]]

    fillers = ["1", "2", "17", "Ada", "Bo, Jr.", "a;b", "9,50", "", 'a "b"', "two\nlines"]
    rows = [row(one, random.choices(fillers, k=len(others))) for one in customers]
    if others and random.random() < 0.3:
        rows.append(row(str(len(customers)), [random.choice(TOTALS), *[""] * (len(others) - 1)]))
    if random.random() < 0.2:
        rows.insert(random.randint(0, len(rows)), [])
    if random.random() < 0.8:
        rows.insert(0, row(random.choice(NAMES), others))
        if random.random() < 0.4:
            title = [random.choice(TITLES), *[""] * random.choice([0, len(others)])]
            rows[:0] = [title, *[[]] * random.randint(0, 1)]
    return rows, customers


def saved(rows: list[list[str]], random: Random) -> bytes:
    text = io.StringIO()
    if random.random() < 0.1:  # as a spreadsheet shows large numbers
        rows = [[f"{int(c):,}".replace(",", ".") if c.isdecimal() else c for c in r] for r in rows]
    csv.writer(
        text,
        delimiter=random.choice(",;\t"),
        quoting=random.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]),
        lineterminator=random.choice(["\n", "\r\n"]),
    ).writerows(rows)
    return text.getvalue().encode(random.choice(["utf-8", "utf-8-sig"]))


def test_the_right_values_are_selected_or_the_file_is_refused() -> None:
    read = 0
    for seed in range(TABLES):
        random = Random(seed)
        rows, customers = table(random)
        file = File("list.csv", "values_from", data=saved(rows, random))
        try:
            values = list(ListReader(file, "customer.id").read().values)
        except ValidationError:
            continue
        read += 1
        # 16.999 stays a text, which the preview reports as a value without a job.
        assert [value.replace(".", "") for value in values] == customers, seed
    assert read > TABLES * 0.6
