"""SQLAlchemy: the inspector, reflected tables, and queries built from expressions."""

import decimal
from concurrent.futures import ThreadPoolExecutor

import sqlalchemy as sa
from sqlalchemy import orm

from scenario import Wrong, equal, main, scenario, that
from sql_orders import ORDERS, Orders


class Store(Orders):
    # The queries that SQLAlchemy sends when it connects.
    lacks = {}

    def __init__(self, address, name):
        super().__init__(address, name)
        self.engine = sa.create_engine(f"postgresql+psycopg://ann@{self.sql}/daybook", pool_pre_ping=True)

    def close(self):
        self.engine.dispose()

    def run(self, text):
        with self.engine.begin() as db:
            db.execute(sa.text(text))

    def made(self):
        self.create(self.run, ORDERS[:100])
        self.run(f"CREATE VIEW paid_{self.name} AS SELECT id, amount FROM {self.name} WHERE paid")
        self.run(f"CREATE MATERIALIZED VIEW spend_{self.name} AS SELECT customer, sum(amount) AS total FROM {self.name} GROUP BY customer")
        return self.name

    def connect(self):
        db = self.engine.connect()
        db.execute(sa.text(f"SET daybook.token = '{self.token}'"))
        return db


@scenario
def inspector(store):
    name = store.made()
    inspector = sa.inspect(store.engine)
    that("public" in inspector.get_schema_names(), "schemas")
    that(name in inspector.get_table_names(), "tables")
    that(f"paid_{name}" in inspector.get_view_names(), "views")
    that(f"spend_{name}" in inspector.get_materialized_view_names(), "materialized views")
    that(inspector.has_table(name) and not inspector.has_table("nowhere_at_all"), "whether there is one")
    columns = {column["name"]: column["type"] for column in inspector.get_columns(name)}
    equal(["id", "customer", "amount", "paid", "at"], list(columns), "columns")
    kinds = [type(columns[each]) for each in columns]
    equal([sa.BIGINT, sa.TEXT, sa.NUMERIC, sa.BOOLEAN, sa.dialects.postgresql.TIMESTAMP], kinds, "types")
    equal((18, 2), (columns["amount"].precision, columns["amount"].scale), "precision and scale")
    that(columns["at"].timezone, "with time zone")
    equal([], inspector.get_foreign_keys(name) + inspector.get_indexes(name), "keys and indexes")
    that("SELECT" in inspector.get_view_definition(f"paid_{name}").upper(), "a view's text")


@scenario
def reflected(store):
    orders = sa.Table(store.made(), sa.MetaData(), autoload_with=store.engine)
    total = sa.func.sum(orders.c.amount)
    query = sa.select(orders.c.customer, sa.func.count(), total).where(orders.c.paid.is_(True), orders.c.amount > 10)
    query = query.group_by(orders.c.customer).having(total > 1).order_by(orders.c.customer)
    expected = {}
    for order in ORDERS[:100]:
        if order["paid"] and decimal.Decimal(order["amount"]) > 10:
            count, amount = expected.get(order["customer"], (0, 0))
            expected[order["customer"]] = (count + 1, amount + decimal.Decimal(order["amount"]))
    with store.connect() as db:
        equal([(each, *expected[each]) for each in sorted(expected)], [tuple(row) for row in db.execute(query)], "an aggregate")
        page = sa.select(orders.c.id).order_by(orders.c.id.desc()).limit(3).offset(1)
        equal([99, 98, 97], list(db.scalars(page)), "a page")
        chosen = sa.select(orders.c.id).where(orders.c.id.in_([1, 5, 700]), orders.c.customer.like("%e%") | (orders.c.id == 1))
        equal([1, 5], sorted(db.scalars(chosen)), "IN, LIKE, OR")


@scenario
def transactions(store):
    name = store.made()
    with store.connect() as db:
        first = db.execute(sa.text(f"SELECT count(*) FROM {name}")).scalar()
        store.write(ORDERS[100:110])
        # One transaction reads one state of the log.
        equal(first, db.execute(sa.text(f"SELECT count(*) FROM {name}")).scalar(), "in the same transaction")
        db.rollback()
        db.execute(sa.text(f"SET daybook.token = '{store.token}'"))
        equal(first + 10, db.execute(sa.text(f"SELECT count(*) FROM {name}")).scalar(), "in the next")
    with store.engine.connect().execution_options(stream_results=True, yield_per=7) as db:
        equal(110, len(list(db.execute(sa.text(f"SELECT id FROM {name}")))), "a cursor of the server")


@scenario
def models(store):
    class Base(orm.DeclarativeBase):
        pass

    class Item(Base):
        __tablename__ = store.name
        __table_args__ = (sa.CheckConstraint("count >= 0", name="counted"),)
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        name: orm.Mapped[str] = orm.mapped_column(sa.String(30))
        count: orm.Mapped[int] = orm.mapped_column(default=0)

    class Note(Base):
        __tablename__ = f"notes_{store.name}"
        id: orm.Mapped[int] = orm.mapped_column(sa.Identity(always=True, start=10), primary_key=True)

    Base.metadata.create_all(store.engine)
    with orm.Session(store.engine) as session:
        items, note = [Item(name=name) for name in "abc"], Note()
        session.add(items[0])
        session.commit()
        session.add_all([*items[1:], note])
        session.commit()
        equal([1, 2, 3, 10], [each.id for each in (*items, note)], "the keys")
        equal(["c", "b", "a"], list(session.scalars(sa.select(Item.name).order_by(Item.id.desc()))), "a query")

        items[0].count = -1
        try:
            session.commit()
        except sa.exc.IntegrityError as error:
            equal("23514", error.orig.sqlstate, "its code")
        else:
            raise Wrong("a row has violated its constraint")

    inspector = sa.inspect(store.engine)
    equal([("counted", "count >= 0")], [(each["name"], each["sqltext"]) for each in inspector.get_check_constraints(store.name)], "checks")
    that(inspector.get_columns(store.name)[0]["autoincrement"], "the key is serial")
    Base.metadata.drop_all(store.engine)
    that(not sa.inspect(store.engine).has_table(store.name), "the table is dropped")


@scenario
def row_locks(store):
    class Base(orm.DeclarativeBase):
        pass

    class Show(Base):
        __tablename__ = store.name
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        seats: orm.Mapped[int]

    class Ticket(Base):
        __tablename__ = f"tickets_{store.name}"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    sold = sa.select(sa.func.count()).select_from(Ticket)

    def buy_until_sold_out(options):
        while True:
            try:
                with orm.Session(store.engine) as session, session.begin():
                    show = session.get(Show, 1, with_for_update=options)
                    if session.scalar(sold) >= show.seats:
                        return
                    session.add(Ticket())
            except sa.exc.OperationalError as error:
                equal("40001", error.orig.sqlstate, "the code of a conflict")

    Base.metadata.create_all(store.engine)
    with orm.Session(store.engine) as session:
        session.add(Show(id=1, seats=20))
        session.commit()
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(buy_until_sold_out, [True, {"of": Show}, {"key_share": True}] * 2))
        equal(20, session.scalar(sold), "the tickets for 20 seats")
    Base.metadata.drop_all(store.engine)


@scenario
def refusals(store):
    with store.engine.connect() as db:
        try:
            db.execute(sa.text("SELECT * FROM nowhere_at_all"))
        except sa.exc.ProgrammingError as error:
            equal("42P01", error.orig.sqlstate, "its code")
        else:
            raise Wrong("a table that is nowhere was read")


main(Store)
