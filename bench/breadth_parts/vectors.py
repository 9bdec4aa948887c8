"""The nearest vectors without an index. Daybook captures the tables from a PostgreSQL with pgvector."""

import random

from harness import postgres
from measure import servers

from breadth_parts.method.rows import Rows, label
from breadth_parts.method.systems import WAIT_MS_MAX

DIMENSIONS = 384
DIFFERENT_VECTORS = 500


class PostgresWithVectors(postgres.PostgresWithVectors, servers.Postgres):
    pass


def vectors(rows: Rows) -> None:
    """The nearest vectors, compared with pgvector."""
    counts = rows.small_and_large(500, 10_000)
    rng = random.Random(1)
    pool = [[f"{rng.uniform(-1, 1):.6f}" for _ in range(DIMENSIONS)] for _ in range(DIFFERENT_VECTORS)]

    rows.prepare(PostgresWithVectors.install)
    rows.prepare(rows.ours.start)
    rows.prepare(rows.theirs.start, PostgresWithVectors)
    rows.prepare(load_and_capture, rows, counts, pool)
    rows.warm_up()
    for count in counts:
        rows.query(f"nearest_10_of_{label(count)}", f"SELECT id FROM documents{count} ORDER BY embedding <=> %s::vector LIMIT 10",
                   lambda n: [as_text(pool[n % DIFFERENT_VECTORS])])


def load_and_capture(rows: Rows, counts: list[int], pool: list[list[str]]) -> None:
    ours, theirs = rows.systems
    tables = {f"documents{count}": count for count in counts}
    theirs.run("CREATE EXTENSION vector")
    for table, count in tables.items():
        # The first element makes the vectors of a table different.
        embeddings = ([f"{key / count:.6f}", *pool[key % DIFFERENT_VECTORS][1:]] for key in range(count))
        lines = "".join(f"{key}\t{as_text(embedding)}\n" for key, embedding in enumerate(embeddings))
        theirs.run(f"CREATE TABLE {table} (id int PRIMARY KEY, embedding vector({DIMENSIONS}))")
        theirs.copy(f"COPY {table} FROM STDIN", lines.encode())

    ours.run(f"CREATE SOURCE up FROM POSTGRES (connection = '{theirs.url}?sslmode=disable', tables = '{','.join(tables)}') FOR ALL TABLES")
    ours.run(f"WAIT FOR SOURCE up TIMEOUT {WAIT_MS_MAX}")
    for table in tables:
        theirs.warm_up(table)


def as_text(elements: list[str]) -> str:
    return f"[{','.join(elements)}]"
