"""Creates a table with indexes for search, and uses Django's search lookups and pgvector's field."""

import sys
import urllib.parse

import django
from django.conf import settings
from django.contrib.postgres import search
from django.contrib.postgres.fields import ArrayField
from django.contrib.postgres.indexes import GinIndex, OpClass
from django.db import connection, models
from django.db.models import F, Value
from django.db.models.functions import Upper
from pgvector.django import CosineDistance, HnswIndex, L1Distance, L2Distance, MaxInnerProduct, VectorField
from report import report

url = urllib.parse.urlparse(sys.argv[1])
database = {"NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname, "PORT": url.port}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}}, INSTALLED_APPS=["django.contrib.postgres"])
django.setup()


class Recipe(models.Model):
    id = models.IntegerField(primary_key=True)
    name = models.CharField(max_length=80)
    steps = models.TextField(null=True)
    language = models.TextField(default="english")
    tags = ArrayField(models.TextField(), default=list)
    facts = models.JSONField(default=dict)
    words = search.SearchVectorField(null=True)
    taste = VectorField(dimensions=3, null=True)

    class Meta:
        app_label = "kitchen"
        indexes = (
            GinIndex(fields=["words"], name="by_words"), GinIndex(fields=["tags"], name="by_tags"), GinIndex(fields=["facts"], name="by_facts"),
            GinIndex(search.SearchVector("name", "steps", config="english"), name="by_text"),
            GinIndex(fields=["name"], opclasses=["gin_trgm_ops"], name="by_name"),
            GinIndex(OpClass(Upper("name"), name="gin_trgm_ops"), name="by_upper_name"),
            HnswIndex(name="by_taste", fields=["taste"], m=16, ef_construction=64, opclasses=["vector_l2_ops"]),
        )


with connection.schema_editor(atomic=False) as editor:
    for extension in ("pg_trgm", "unaccent", "vector"):
        editor.execute(f"CREATE EXTENSION IF NOT EXISTS {extension}")
    editor.create_model(Recipe)

recipes = Recipe.objects.order_by("id")
recipes.bulk_create([
    Recipe(1, "Cheese on toast", "Toast the bread, and melt the cheeses on it.", tags=["quick"], facts={"hot": True}, taste=[1, 2, 3]),
    Recipe(2, "Crème brûlée", "Les œufs et la crème", "french", ["sweet", "eggs"], taste=[0.5, -1, 0]),
    Recipe(3, "Tomato salad", "Slice red tomatoes. Cheese is optional.", tags=["quick", "cold"], taste=[4, 1, 1]), Recipe(4, "Water"),
])
weighted = search.SearchVector("name", weight="A") + search.SearchVector("steps", weight="B")
recipes.update(words=weighted)
cheese = search.SearchQuery("cheese")


def matching(query, **options):
    return lambda: recipes.annotate(text=search.SearchVector("name", "steps", **options)).filter(text=query)


def values(**expressions):
    return lambda: recipes.annotate(**expressions).values_list(*expressions)


report({
    "lookup": lambda: recipes.filter(steps__search="cheeses"),
    "vector": matching("tomato", config="english"),
    "language of a row": matching(search.SearchQuery("œuf", config=F("language")), config=F("language")),
    "phrase": matching(search.SearchQuery("red tomato", search_type="phrase")),
    "raw": matching(search.SearchQuery("'tomato' & ('red' | 'green')", search_type="raw")),
    "web": matching(search.SearchQuery("cheese -toast", search_type="websearch")),
    "combined": matching(cheese & ~search.SearchQuery("toast") | search.SearchQuery("water")),
    "lexemes": matching(search.SearchQuery(search.Lexeme("tom", prefix=True) & ~search.Lexeme("bread"))),
    "field": lambda: recipes.filter(words=cheese).values_list("words"),
    "rank": lambda: recipes.annotate(rank=search.SearchRank(weighted, cheese)).filter(rank__gte=0.1).order_by("-rank").values_list("id", "rank"),
    "other ranks": values(own=search.SearchRank(F("words"), cheese, weights=[0.2, 0.4, 0.6, 0.8]),
                          dense=search.SearchRank(F("words"), cheese, cover_density=True, normalization=Value(2).bitor(Value(4)))),
    "headline": values(headline=search.SearchHeadline("steps", cheese, start_sel="<span>", stop_sel="</span>")),
    "similar": lambda: recipes.filter(name__trigram_similar="tomatto salat"),
    "similar word": lambda: recipes.filter(name__trigram_word_similar="tomat", name__trigram_strict_word_similar="tomatos"),
    "similarities": values(
        a=search.TrigramSimilarity("name", "toasts"), b=search.TrigramDistance("name", "toasts"), c=search.TrigramWordSimilarity("toasts", "name"),
        d=search.TrigramWordDistance("toasts", "name"), e=search.TrigramStrictWordSimilarity("toasts", "name")),
    "unaccent": lambda: recipes.filter(name__unaccent__icontains="creme"),
    "containment": lambda: recipes.filter(tags__contains=["quick"], tags__overlap=["quick"], facts__contains={"hot": True}, name__icontains="toast"),
    "nearest": lambda: recipes.order_by(L2Distance("taste", [3, 1, 2])).values_list("id", "taste")[:2],
    "within": lambda: recipes.alias(distance=L2Distance("taste", [3, 1, 2])).filter(distance__lt=2),
    "distances": values(a=CosineDistance("taste", [3, 1, 2]), b=MaxInnerProduct("taste", [3, 1, 2]), c=L1Distance("taste", [3, 1, 2])),
}, list)
