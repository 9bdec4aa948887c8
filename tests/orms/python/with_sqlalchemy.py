"""Reads with SQLAlchemy, in the order of the topics of its tutorial and its guide to querying."""

import datetime
import decimal
import sys
import uuid

import sqlalchemy as sa
from report import report
from sqlalchemy import func, orm, select
from sqlalchemy.dialects import postgresql as pg


class Base(orm.DeclarativeBase):
    pass


placements = sa.Table("placements", Base.metadata, sa.Column("shelf_id", sa.ForeignKey("shelves.id"), primary_key=True),
                      sa.Column("book_id", sa.ForeignKey("books.id"), primary_key=True))


class Author(Base):
    __tablename__ = "authors"
    id = sa.Column(sa.Integer, primary_key=True)
    name = sa.Column(sa.String(80))
    email = sa.Column(sa.Text)
    born = sa.Column(sa.Date)
    active = sa.Column(sa.Boolean)
    token = sa.Column(sa.Uuid)
    mentor_id = sa.Column(sa.ForeignKey("authors.id"))
    profile = sa.Column(pg.JSONB)
    mentor = orm.relationship("Author", remote_side=id)
    books = orm.relationship("Book", back_populates="author", order_by="Book.id")


class Book(Base):
    __tablename__ = "books"
    id = sa.Column(sa.BigInteger, primary_key=True)
    author_id = sa.Column(sa.ForeignKey("authors.id"))
    title = sa.Column(sa.Text)
    format = sa.Column(sa.Enum("paperback", "hardcover", "ebook", name="format"))
    price = sa.Column(sa.Numeric(8, 2))
    pages = sa.Column(sa.Integer)
    weight = sa.Column(sa.Double)
    keywords = sa.Column(pg.ARRAY(sa.Text))
    published = sa.Column(sa.DateTime(timezone=True))
    author = orm.relationship(Author, back_populates="books")
    reviews = orm.relationship("Review", order_by="Review.id")


class Review(Base):
    __tablename__ = "reviews"
    id = sa.Column(sa.Integer, primary_key=True)
    book_id = sa.Column(sa.ForeignKey("books.id"))
    stars = sa.Column(sa.SmallInteger)
    body = sa.Column(sa.Text)
    written = sa.Column(sa.DateTime)
    reading_time = sa.Column(sa.Interval)


class Shelf(Base):
    __tablename__ = "shelves"
    id = sa.Column(sa.Integer, primary_key=True)
    label = sa.Column(sa.Text)
    books = orm.relationship(Book, secondary=placements, order_by=Book.id)


engine = sa.create_engine(sys.argv[1].replace("postgresql:", "postgresql+psycopg:"), pool_pre_ping=True)
authors, books, reviews, shelves = (select(model).order_by(model.id) for model in (Author, Book, Review, Shelf))
mentor, other_book = orm.aliased(Author), orm.aliased(Book)
totals = select(Book.author_id, func.sum(Book.price).label("total")).group_by(Book.author_id)
own_books = select(Book).where(Book.author_id == Author.id)


def rows(*statements, **options):
    with orm.Session(engine.execution_options(**options)) as session:
        return [describe(list(session.execute(statement))) for statement in statements]


def objects(statement):
    with orm.Session(engine) as session:
        return describe(session.scalars(statement).unique().all())


def each(model, *conditions):
    """The ids that each condition finds."""
    return rows(*(select(model.id).where(condition).order_by(model.id) for condition in conditions))


def computed(model, *expressions):
    return rows(select(model.id, *expressions).order_by(model.id))


def lazy_loading():
    with orm.Session(engine) as session:
        return describe([session.get(Book, 3).author.mentor, session.get(Shelf, 2).books])


def legacy_query():
    with orm.Session(engine) as session:
        query = session.query(Book).filter_by(author_id=2).order_by(Book.id)
        return describe([query.count(), query.first(), query[1:3], session.query(query.exists()).scalar()])


def subquery():
    spent = totals.subquery()
    return rows(select(Author.name, spent.c.total).outerjoin(spent).order_by(Author.id))


def common_table():
    spent = totals.cte()
    return rows(select(spent).where(spent.c.total > select(func.avg(spent.c.total)).scalar_subquery()).order_by(spent.c.author_id))


def recursive():
    line = select(Author.id, Author.mentor_id, sa.literal(0).label("depth")).where(Author.id == 5).cte(recursive=True)
    line = line.union_all(select(Author.id, Author.mentor_id, line.c.depth + 1).join(line, line.c.mentor_id == Author.id))
    return rows(select(line).order_by(line.c.depth))


def lateral():
    dearest = orm.aliased(Book, own_books.order_by(Book.price.desc(), Book.id).limit(2).offset(1).lateral())
    return rows(select(Author.name, dearest).outerjoin(dearest, sa.true()).order_by(Author.id, dearest.id))


def table_functions():
    keyword = func.unnest(Book.keywords).table_valued("word", with_ordinality="place").render_derived()
    member = func.jsonb_each_text(Author.profile).table_valued("key", "value")
    number = func.generate_series(1, 3).column_valued("n")
    return rows(select(Book.id, keyword).join(keyword, sa.true()).order_by(Book.id, keyword.c.place),
                select(member).select_from(Author).join(member, sa.true()).where(Author.id == 1).order_by(member.c.key), select(number).order_by(number))


def values():
    names = sa.values(sa.column("stars", sa.Integer), sa.column("word", sa.String), name="names").data([(1, "bad"), (5, "great")])
    return rows(select(Review.id, names.c.word).join(names, names.c.stars == Review.stars).order_by(Review.id))


def grouped_by_expression():
    month = func.date_trunc("month", Review.written).label("month")
    return rows(select(month, func.count(), func.avg(Review.stars)).group_by(month).order_by(month))


def reflection():
    table = sa.Table("reviews", sa.MetaData(), autoload_with=engine, resolve_fks=False)
    return [[(column.name, str(column.type), column.primary_key) for column in table.c], rows(select(table).order_by(table.c.id).limit(3))]


READS = {
    # SELECT statements
    "entities": lambda: rows(authors, books, reviews),
    "comparisons": lambda: each(Book, Book.price >= decimal.Decimal("16.25"), Book.pages.between(60, 180), Book.pages.is_(None), Book.weight < 0.6,
                                Book.pages.is_distinct_from(60), Book.published > datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)),
    "in": lambda: each(Book, Book.id.in_([1, 5]), Book.id.in_([]), Book.pages.not_in([60, 120]), sa.tuple_(Book.author_id, Book.pages).in_([(2, 480), (1, 120)])),
    "conjunctions": lambda: each(Author, sa.or_(~Author.active, sa.and_(Author.born < datetime.date(1980, 1, 1), Author.email.is_not(None))),
                                 Author.token == uuid.UUID("c81e728d9d4c2f636f067f89cc14862c"), Author.active.is_(True)),
    "text matching": lambda: each(Book, Book.title.like("The%"), Book.title.ilike("%SEA%"), Book.title.contains("0%", autoescape=True),
                                  Book.title.istartswith("a g"), Book.title.regexp_match("sea 1", flags="i")),
    "enum": lambda: [each(Book, Book.format == "ebook", Book.format.in_(["ebook", "paperback"]), Book.format > "paperback"),
                     rows(select(Book.format, func.count()).group_by(Book.format).order_by(Book.format))],
    "arithmetic": lambda: computed(Book, Book.pages / 7, Book.pages // 7, Book.pages % 7, Book.price * 2 - 1, Book.price / Book.pages, Book.weight / 3,
                                   Book.title + "!", Book.pages.bitwise_and(12), Book.published + datetime.timedelta(days=1)),
    "case and cast": lambda: computed(Book, sa.case((Book.pages < 150, "thin"), else_="thick"), sa.case({1: "one"}, value=Book.author_id),
                                      sa.cast(Book.price, sa.Integer), sa.cast(Book.published, sa.Date), sa.cast(Book.pages, sa.String)),
    "order and limit": lambda: rows(select(Book.id).order_by(Book.pages.desc().nulls_last(), Book.id).limit(5).offset(2),
                                    books.fetch(2).offset(3), select(Book.price).order_by(Book.price).fetch(3, with_ties=True)),
    "keyset pagination": lambda: rows(select(Book.id).where(sa.tuple_(Book.price, Book.id) > (decimal.Decimal("14"), 9)).order_by(Book.price, Book.id).limit(5)),
    "distinct": lambda: rows(select(Book.pages).distinct().order_by(Book.pages),
                             select(Book).ext(pg.distinct_on(Book.author_id)).order_by(Book.author_id, Book.published.desc())),
    "group and having": lambda: rows(totals.having(func.count(Book.pages.distinct()) > 2).order_by(sa.desc("total"))),
    "group by an entity": lambda: rows(select(Author, func.count(Book.id)).outerjoin(Author.books).group_by(Author.id).order_by(Author.id)),
    "group by an expression": grouped_by_expression,
    "rollup": lambda: rows(select(Review.stars, Review.body, func.grouping(Review.body), func.count())
                           .group_by(func.rollup(Review.stars, Review.body)).order_by(Review.stars, Review.body, func.grouping(Review.body))),
    "text": lambda: rows(select(Author).from_statement(sa.text("SELECT * FROM authors WHERE id > :id ORDER BY id").bindparams(id=3))),
    # Joins and subqueries
    "joins": lambda: rows(select(Shelf.label, Author.name).join(Shelf.books).join(Book.author).order_by(Shelf.id, Book.id),
                          select(Author.name, mentor.name).join(Author.mentor.of_type(mentor), full=True).order_by(Author.id, mentor.id)),
    "subquery": subquery,
    "common table": common_table,
    "recursive": recursive,
    "scalar subquery": lambda: computed(Author, own_books.with_only_columns(func.count()).scalar_subquery(),
                                        own_books.with_only_columns(Book.title).order_by(Book.published).limit(1).scalar_subquery()),
    "lateral": lateral,
    "set operations": lambda: rows(*(combine(select(Book.author_id).where(Book.price > 15), select(Author.id).where(~Author.active)).order_by("author_id")
                                     for combine in (sa.union, sa.union_all, sa.intersect, sa.except_))),
    "any and has": lambda: each(Author, Author.books.any(Book.reviews.any(Review.stars == 5)), ~Author.books.any(), Author.mentor.has(name="Ann Lee")),
    "all and any": lambda: each(Book, Book.price >= sa.all_(select(other_book.price).where(other_book.author_id == Book.author_id).scalar_subquery()),
                                sa.any_(Book.keywords) == "poetry", Book.id == sa.any_(sa.literal([1, 2], pg.ARRAY(sa.Integer)))),
    "values": values,
    # Functions
    "functions": lambda: computed(Review, func.coalesce(func.nullif(Review.body, ""), "none"), func.char_length(Review.body), func.concat(Review.body, Review.stars),
                                  sa.extract("dow", Review.written), func.to_char(Review.written, "YYYY-MM"), func.timezone("Asia/Tokyo", Review.written),
                                  sa.extract("epoch", Review.reading_time), func.round(Review.stars / 3, 2), Review.written < func.now()),
    "windows": lambda: computed(Book, func.row_number().over(partition_by=Book.author_id, order_by=Book.id), func.lead(Book.pages, 2, 0).over(order_by=Book.id),
                                func.sum(Book.price).over(order_by=Book.id, rows=(-2, 0)), func.count().over(order_by=Book.pages, range_=(-60, 60)),
                                func.count().filter(Book.pages > 200).over()),
    "ordered sets": lambda: rows(select(func.percentile_cont(0.5).within_group(Review.reading_time), func.mode().within_group(Review.stars),
                                        func.percentile_disc(pg.array([0.25, 0.75])).within_group(Review.written),
                                        func.percentile_cont([0.1, 0.9]).within_group(Review.stars.desc()))),
    "ordered aggregates": lambda: rows(select(func.array_agg(pg.aggregate_order_by(Book.pages, Book.id.desc())),
                                              func.string_agg(Book.title, pg.aggregate_order_by(", ", Book.id)),
                                              func.json_agg(pg.aggregate_order_by(func.json_build_object("id", Book.id, "price", Book.price), Book.id)))
                                       .group_by(Book.author_id).order_by(Book.author_id)),
    "table functions": table_functions,
    # The types of PostgreSQL
    "JSON values": lambda: computed(Author, Author.profile["agent"], Author.profile["city"].astext, Author.profile["awards"].as_integer(),
                                    Author.profile["agent", "fee"].as_float(), Author.profile["languages"][0]),
    "JSON conditions": lambda: each(Author, Author.profile.contains({"city": "Oslo"}), Author.profile.has_key("awards"),
                                    Author.profile.has_any(pg.array(["retired", "x"])), Author.profile["retired"].as_boolean()),
    "arrays": lambda: computed(Book, Book.keywords[1], Book.keywords[1:2], Book.keywords.contains(["poetry"]), Book.keywords.overlap(["travel"]),
                               Book.keywords + ["new"], func.cardinality(Book.keywords)),
    # Loading
    "lazy loading": lazy_loading,
    "joined loading": lambda: objects(authors.options(orm.joinedload(Author.books).joinedload(Book.reviews)).limit(2)),
    "joined loading of many to many": lambda: objects(shelves.options(orm.joinedload(Shelf.books))),
    "select in loading": lambda: objects(shelves.options(orm.selectinload(Shelf.books.and_(Book.pages > 100)).load_only(Book.title))),
    "subquery loading": lambda: objects(authors.options(orm.subqueryload(Author.books)).limit(3)),
    "contains eager": lambda: objects(authors.join(Author.books).where(Book.price > 20).options(orm.contains_eager(Author.books)).order_by(Book.id)),
    "server-side cursor": lambda: rows(reviews.execution_options(yield_per=7)),
    "repeatable read": lambda: rows(*[books.where(Book.id == 2)] * 8, isolation_level="REPEATABLE READ", postgresql_readonly=True),
    "legacy query": legacy_query,
    "reflection": reflection,
}


def describe(value):
    if isinstance(value, Base):
        return {name: describe(field) for name, field in sorted(vars(value).items()) if not name.startswith("_")}
    if isinstance(value, (list, sa.Row)):
        return [describe(item) for item in value]
    # The driver has several classes for the time zone UTC.
    return value.isoformat() if isinstance(value, datetime.datetime) else value


report(READS, describe)
