"""Reads with Django, in the order of the topics of its manual."""

import datetime
import decimal
import sys
import urllib.parse
import zoneinfo

import django
from django.conf import settings
from django.contrib.postgres import aggregates
from django.contrib.postgres.expressions import ArraySubquery
from django.contrib.postgres.fields import ArrayField
from django.core.paginator import Paginator
from django.db import models, transaction
from django.db.models import Avg, Case, Count, Exists, F, Max, Min, OuterRef, Prefetch, Q, Subquery, Sum, Value, When, Window
from django.db.models import functions as fn
from django.db.models.fields.json import KT
from report import report

url = urllib.parse.urlparse(sys.argv[1])
database = {"NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname, "PORT": url.port}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}}, TIME_ZONE="Europe/Oslo")
django.setup()


def table(name):
    return type("Meta", (), {"app_label": "library", "db_table": name})


class Author(models.Model):
    Meta = table("authors")
    name = models.CharField(max_length=80)
    email = models.TextField(null=True)
    born = models.DateField(null=True)
    active = models.BooleanField()
    token = models.UUIDField()
    mentor = models.ForeignKey("self", models.PROTECT, null=True, related_name="pupils")
    profile = models.JSONField(null=True)


class Book(models.Model):
    Meta = table("books")
    id = models.BigAutoField(primary_key=True)
    author = models.ForeignKey(Author, models.PROTECT, related_name="books")
    title = models.TextField()
    format = models.TextField()
    price = models.DecimalField(max_digits=8, decimal_places=2)
    pages = models.IntegerField(null=True)
    weight = models.FloatField(null=True)
    keywords = ArrayField(models.TextField())
    published = models.DateTimeField()


class Review(models.Model):
    Meta = table("reviews")
    book = models.ForeignKey(Book, models.PROTECT, related_name="reviews")
    stars = models.SmallIntegerField()
    body = models.TextField(null=True)
    reading_time = models.DurationField(null=True)


class Shelf(models.Model):
    Meta = table("shelves")
    label = models.TextField()
    books = models.ManyToManyField(Book, through="Placement", related_name="shelves")


class Placement(models.Model):
    Meta = table("placements")
    pk = models.CompositePrimaryKey("shelf_id", "book_id")
    shelf = models.ForeignKey(Shelf, models.PROTECT)
    book = models.ForeignKey(Book, models.PROTECT)


# Django finds the reverse relations only among the models of installed applications.
django.apps.apps.app_configs["library"] = application = django.apps.AppConfig("library", sys.modules[__name__])
application.apps, application.models = django.apps.apps, django.apps.apps.all_models["library"]
django.apps.apps.clear_cache()

authors, books, reviews, shelves = (model.objects.order_by("id") for model in (Author, Book, Review, Shelf))
own_books = Book.objects.filter(author=OuterRef("pk"))
NEW_YEAR = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)


def each(rows, *lookups):
    """The ids that each lookup finds."""
    return [list(rows.filter(lookup).values_list("id", flat=True)) for lookup in lookups]


def computed(rows, *expressions):
    return rows.values_list("id", *expressions)


def in_transaction(read):
    with transaction.atomic(), transaction.atomic():
        return list(read())


READS = {
    # Making queries
    "all": lambda: [authors, books, reviews],
    "get": lambda: [authors.get(pk=2), authors.get(token=authors[2].token), Placement.objects.get(pk=(1, 3))],
    "exclude": lambda: books.exclude(pages__gt=200).exclude(author__email__endswith=".org"),
    "slices": lambda: [books[3:7], books[20:], books.last(), books.latest("published")],
    "comparisons": lambda: each(books, Q(price__gte=decimal.Decimal("16.25")), Q(pages__range=(60, 180)), Q(id__in=[1, 5, 99]),
                                Q(weight__lt=0.6), Q(pages__isnull=True)),
    "text lookups": lambda: each(books, Q(title__contains="0%"), Q(title__icontains="SEA"), Q(title__istartswith="a "),
                                 Q(title__iexact="the sea 5"), Q(title__regex=r"^(The|A) \w+ \d$"), Q(title__iregex="sea 1"), Q(pages__contains=2)),
    "date lookups": lambda: each(books, Q(published__year=2023), Q(published__month__gte=11), Q(published__week_day=2), Q(published__quarter=1),
                                 Q(published__date__gt=NEW_YEAR.date()), Q(published__time__lt=datetime.time(9)), Q(published__iso_year=2024),
                                 Q(published__second=1), Q(published__week__lt=9)),
    "enum": lambda: [each(books, Q(format="ebook"), Q(format__in=["hardcover", "ebook"])), books.order_by("format", "id")],
    "Q objects": lambda: each(authors, Q(active=True) | ~Q(email__contains="eve"), Q(active=True) ^ Q(born__year=1984)),
    "lookups across relations": lambda: authors.filter(books__reviews__stars=5, mentor__name__startswith="Ann").distinct(),
    "exclude across relations": lambda: authors.exclude(books__pages__gt=400, books__shelves__label="new"),
    "F expressions": lambda: each(books, Q(pages__gt=F("price") * 12), Q(id__lt=F("pages") % 7 + 2 ** F("author_id")),
                                  Q(published__gt=F("author__born") + datetime.timedelta(days=15000)), Q(author_id=F("id").bitand(3))),
    "JSON keys": lambda: each(authors, Q(profile__city="Oslo"), Q(profile__agent__name="Kim"), Q(profile__languages__0="es"), Q(profile__awards__gt=4),
                              Q(profile__agent=None), Q(profile__retired__isnull=True), Q(profile__city__icontains="OS"),
                              Q(profile__city__in=["Lima", "Rome"]), Q(profile=Value(None, models.JSONField()))),
    "JSON containment": lambda: each(authors, Q(profile__contains={"languages": ["no"]}), Q(profile__has_key="awards"),
                                     Q(profile__has_any_keys=["retired", "x"]), Q(profile__has_keys=["city", "agent"]),
                                     Q(profile__languages__contained_by=["es", "fr"])),
    "JSON values": lambda: computed(authors.order_by("profile__awards", "id"), "profile__agent", KT("profile__agent__fee"),
                                    fn.JSONObject(name=fn.Lower("name"), born="born"), fn.JSONArray("id", "active")),
    "arrays": lambda: each(books, Q(keywords__contains=["poetry"]), Q(keywords__overlap=["travel", "science"]), Q(keywords__len=0),
                           Q(keywords__0="history"), Q(keywords__0_2=["travel", "history"]), Q(keywords__contained_by=["history", "poetry"])),
    # The methods of a QuerySet
    "order of NULLs": lambda: computed(books.order_by(F("pages").desc(nulls_last=True), "-author__born", "id"), "pages"),
    "distinct on": lambda: books.order_by("author_id", "-price", "id").distinct("author_id"),
    "dates": lambda: [authors.dates("born", "year"), books.datetimes("published", "month", order="DESC")],
    "set operations": lambda: [combine(Book.objects.filter(price__gt=15).values("author_id"), Author.objects.filter(active=False).values("id"))
                               .order_by("author_id") for combine in (models.QuerySet.union, models.QuerySet.intersection, models.QuerySet.difference)],
    "select_related": lambda: [(review, review.book, review.book.author.mentor) for review in reviews.select_related("book__author__mentor")[:9]],
    "prefetch_related": lambda: [(shelf, shelf.books.all()) for shelf in shelves.prefetch_related(Prefetch("books", books.only("title")))],
    "prefetch of a slice": lambda: authors.prefetch_related(Prefetch("books", books.order_by("-price", "id")[:2], to_attr="dearest")),
    "filtered relation": lambda: authors.annotate(thick=models.FilteredRelation("books", condition=Q(books__pages__gt=400)))
        .values("name", "thick__title").order_by("id", "thick__id"),
    "count and exists": lambda: [books.count(), books.filter(pages=1).exists(), books.values("price").distinct().count(), books.in_bulk([2, 3])],
    "iterator": lambda: [list(books.iterator(chunk_size=5)), in_transaction(lambda: reviews.iterator(chunk_size=7))],
    "paginator": lambda: list(Paginator(authors.annotate(n=Count("books")).order_by("-n", "id"), 2).page(2)),
    "raw": lambda: list(Author.objects.raw("SELECT * FROM authors WHERE born < %s ORDER BY id", [datetime.date(1990, 1, 1)])),
    # Aggregation
    "aggregate": lambda: books.aggregate(Avg("price"), Max("published"), Min("title"), Sum("pages"), Avg("pages"), Count("author", distinct=True),
                                         spread=Max("price") - Min("price"), none=Sum("price", filter=Q(pages=1), default=0)),
    "statistics": lambda: books.aggregate(models.StdDev("price"), models.Variance("pages", sample=True)),
    "annotate": lambda: authors.annotate(Count("books", distinct=True), Avg("books__reviews__stars")),
    "annotate with related rows": lambda: [(book, book.author) for book in books.select_related("author").annotate(n=Count("reviews")).filter(n__gt=3)],
    "conditional aggregates": lambda: authors.annotate(good=Count("books__reviews", filter=Q(books__reviews__stars__gte=4))).filter(Q(good__gt=5) | Q(active=False)),
    "values and annotate": lambda: Book.objects.values(month=fn.TruncQuarter("published")).annotate(Sum("price")).order_by("month"),
    "aggregate of annotations": lambda: authors.annotate(n=Count("books")).aggregate(Avg("n"), Max("n")),
    "durations": lambda: books.annotate(total=Sum("reviews__reading_time"), mean=Avg("reviews__reading_time"), age=NEW_YEAR - F("published")),
    "aggregates of PostgreSQL": lambda: authors.annotate(
        ids=aggregates.ArrayAgg("books__pages", distinct=True, order_by="books__pages"), any=aggregates.BoolOr(Q(books__pages__gt=400)),
        titles=aggregates.StringAgg("books__title", "; ", order_by="-books__id", default=""), bits=aggregates.BitOr("books__pages"),
        prices=aggregates.JSONBAgg("books__price", order_by="books__id")),
    # Query expressions
    "case": lambda: books.annotate(size=Case(When(pages__lt=150, then=Value("thin")), When(pages__lt=350, then=Value("medium")), default=Value("thick")))
        .values("size").annotate(n=Count("*")).order_by("size"),
    "subquery": lambda: authors.annotate(newest=Subquery(own_books.order_by("-published").values("title")[:1]),
                                         total=Subquery(own_books.values("author").annotate(total=Sum("price")).values("total"))),
    "subquery beside an aggregate": lambda: authors.annotate(n=Count("pupils"), first=Subquery(own_books.order_by("id").values("title")[:1]),
                                                             writes=Exists(own_books)),
    "exists": lambda: each(authors, Exists(own_books.filter(pages__gt=450)), ~Exists(own_books), Q(id__in=books.filter(price__gt=25).values("author")[:2])),
    "nested outer reference": lambda: authors.filter(Exists(own_books.filter(Exists(reviews.filter(book=OuterRef("pk"), stars=OuterRef(OuterRef("pk"))))))),
    "array subquery": lambda: authors.annotate(titles=ArraySubquery(own_books.order_by("id").values(json=fn.JSONObject(title="title", price="price")))),
    "windows": lambda: computed(books, Window(fn.Rank(), partition_by="author", order_by="-price"), Window(fn.Lag("price"), order_by="id"),
                                Window(Avg("price"), order_by="id", frame=models.RowRange(-2, 2)), Window(fn.Ntile(4), order_by="id"),
                                Window(fn.CumeDist(), order_by="pages"), Window(Sum("pages"), order_by="pages", frame=models.ValueRange(None, 0))),
    "filter on a window": lambda: books.annotate(place=Window(fn.DenseRank(), partition_by="author", order_by="price")).filter(place=1),
    # Database functions
    "comparison functions": lambda: computed(books, fn.Cast("price", models.IntegerField()), fn.Cast("pages", models.CharField(max_length=2)),
                                             fn.Coalesce("pages", 0), fn.Greatest("pages", 200), fn.NullIf("author_id", 1), fn.Cast("published", models.DateField())),
    "date functions": lambda: computed(books, fn.TruncWeek("published"), fn.TruncDay("published", tzinfo=zoneinfo.ZoneInfo("Asia/Tokyo")),
                                       fn.TruncTime("published"), fn.ExtractIsoWeekDay("author__born"), fn.Extract("published", "epoch"),
                                       Q(published__lt=fn.Now())),
    "math functions": lambda: computed(books, fn.Round("price", 1), fn.Ceil("weight"), fn.Mod("pages", 7), fn.Power("price", 2), fn.Sqrt("pages"),
                                       fn.Abs(F("price") - 20), fn.Sign("weight"), fn.Ln("price"), F("price") / 3, F("pages") / 7),
    "text functions": lambda: computed(authors, fn.Concat("name", Value(" "), "born", output_field=models.TextField()), fn.Length("name"), fn.Left("name", 3),
                                       fn.LPad("name", 12, Value("*")), fn.Replace("name", Value("n"), Value("N")), fn.StrIndex("name", Value("e")),
                                       fn.Substr("email", 2, 4), fn.MD5("name"), fn.Reverse("name"), fn.Upper("email"), fn.Ord("name"), F("name")[1:4]),
}


def describe(value):
    if isinstance(value, models.Model):
        return {name: describe(field) for name, field in vars(value).items() if not name.startswith("_")}
    if isinstance(value, dict):
        return {name: describe(field) for name, field in value.items()}
    if isinstance(value, (list, tuple, models.QuerySet)):
        return [describe(item) for item in value]
    return value


report(READS, describe)
