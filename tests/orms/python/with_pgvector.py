"""Writes and reads vectors with pgvector's support for psycopg 3 and 2, asyncpg and SQLAlchemy."""

import asyncio
import sys

import asyncpg
import pgvector.asyncpg
import pgvector.psycopg
import pgvector.psycopg2
import psycopg
import psycopg2
import sqlalchemy
from pgvector import Vector
from pgvector.sqlalchemy import VECTOR
from report import report

URL = sys.argv[1]
NEAREST = "SELECT id, embedding, embedding <-> {0} FROM items ORDER BY embedding <-> {0} LIMIT 3"
QUERY = Vector([1, 1, 1])

engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"), isolation_level="AUTOCOMMIT")
items = sqlalchemy.Table("items", sqlalchemy.MetaData(), sqlalchemy.Column("id", sqlalchemy.Integer, primary_key=True, autoincrement=False),
                         sqlalchemy.Column("embedding", VECTOR(3)))
sqlalchemy.Index("by_embedding", items.c.embedding, postgresql_using="hnsw", postgresql_with={"m": 16}, postgresql_ops={"embedding": "vector_l2_ops"})


def with_sqlalchemy():
    with engine.connect() as session:
        session.execute(sqlalchemy.text("CREATE EXTENSION IF NOT EXISTS vector"))
        items.create(session)
        session.execute(items.insert(), [{"id": 1, "embedding": [1, 2, 3]}, {"id": 2, "embedding": None}])
        rows = session.execute(items.select().order_by(items.c.embedding.cosine_distance([3, 1, 2])).limit(1)).all()
        return [rows, [column["type"] for column in sqlalchemy.inspect(session).get_columns("items")]]


def with_psycopg():
    with psycopg.connect(URL, autocommit=True) as session:
        pgvector.psycopg.register_vector(session)
        session.execute("INSERT INTO items VALUES (3, %t), (4, %b)", [Vector([0.1, 1e-9, -3]), Vector([1, 1, 2])])
        with session.cursor().copy("COPY items FROM STDIN WITH (FORMAT BINARY)") as copy:
            copy.set_types(["int4", "vector"])
            copy.write_row([5, Vector([1.5, 1, 1])])
        session.execute("SET hnsw.ef_search = 100")
        return [session.execute(NEAREST.format("%(v)s"), {"v": QUERY}, binary=binary).fetchall() for binary in (False, True)]


def with_psycopg2():
    with psycopg2.connect(URL) as session, session.cursor() as cursor:
        pgvector.psycopg2.register_vector(session)
        cursor.execute("INSERT INTO items VALUES (6, %s)", [Vector([1, 1, 1.25])])
        cursor.execute(NEAREST.format("%(v)s"), {"v": QUERY})
        return cursor.fetchall()


async def with_asyncpg():
    session = await asyncpg.connect(URL)
    as_text = await session.fetch(NEAREST.format("$1"), "[1,1,1]")
    await pgvector.asyncpg.register_vector(session)
    await session.execute("INSERT INTO items VALUES (7, $1)", [1, 1.1, 1])
    return [as_text, await session.fetch(NEAREST.format("$1"), QUERY)]


report({"sqlalchemy": with_sqlalchemy, "psycopg": with_psycopg, "psycopg2": with_psycopg2, "asyncpg": lambda: asyncio.run(with_asyncpg())}, list)
