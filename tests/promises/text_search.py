"""Full-text search, `pg_trgm` and `unaccent` give PostgreSQL's results, in queries, views and policies."""

import pathlib
import random
import re

import psycopg
from deployment import Deployment

DOCUMENTS = pathlib.Path(__file__).parents[2] / "docs"
TICKETS = """CREATE EXTENSION pg_trgm; CREATE EXTENSION unaccent;
    CREATE TABLE tickets (id int PRIMARY KEY, title text, body text, language text,
        words tsvector GENERATED ALWAYS AS (setweight(to_tsvector('english', title), 'A') || to_tsvector('english', body)) STORED);
    INSERT INTO tickets VALUES (1, 'Printer jams', 'There is a paper jam in the <b>second</b> tray, see https://example.org/a?b.', 'english'),
        (2, 'Toner is empty', 'The printer keeps jamming, too. It''s a well-known 3.5 fault.', 'simple'), (3, 'Größere Häuser', 'Crème brûlée für alle', 'german'),
        (4, '', NULL, 'french')"""
VALUES = [
    "words, length(words), strip(words), tsvector_to_array(words), ts_delete(words, 'jam'), ts_filter(words, '{a}'), words || 'z:1', words = 'b a'",
    "to_tsvector(language::regconfig, title), to_tsvector(title), setweight(words, 'B', '{jam}'), array_to_tsvector(ARRAY['b', 'a'])",
    "words @@ 'jam', 'jam:A' @@ words, words @@ to_tsquery('paper <-> jam:*'), words @@ !! plainto_tsquery('toners'), body @@ to_tsquery('jams'), body @@ 'jams'",
    "coalesce(words, '') @@ ((to_tsquery('paper') || to_tsquery('toner')) && (to_tsquery('tray') || 'x'))",
    "phraseto_tsquery('english', title) <-> 'b', tsquery_phrase('a', 'b', 3), numnode(plainto_tsquery(body)), tsquery 'a&!b', 'b:2 a'::tsvector",
    "ts_rank(words, 'jam'), ts_rank('{0.1, 0.2, 0.3, 0.5}', words, 'jam & printer', 1), ts_rank_cd(ARRAY[0, 0.5, 0.5, 1], words, 'jam | toner')",
    "ts_rank(words, 'jam')::text, ts_rank_cd(words, 'printer & jam', 32) > 0.1",
    "ts_headline(body, to_tsquery('jam')), ts_headline('english', body, 'jam', 'StartSel=[, StopSel=], HighlightAll=true')",
    "similarity(title, 'printr jams'), title % 'printr jams', title <-> 'toner', 'tonr' <% title, title %> 'printer', 'jam' <<% body, body %>> 'paper'",
    "'jam' <<-> body, body <->> 'jam', 'jam' <<<-> body, body <->>> 'jam', word_similarity('tray', body), strict_word_similarity('tra', body)",
    "unaccent(title || body), id % 2, '7' % id",
]
REFUSED = {
    "to_tsvector('klingon', title)": "klingon", "'klingon'::regconfig": "klingon", "to_tsquery('two words')": "syntax error in tsquery",
    "to_tsvector('{}'::jsonb)": "does not accept JSON", "ts_rank('{2,2,2,2}', words, 'a')": "weight out of range", "upper(words)": "does not accept tsvector",
    "plainto_tsquery(repeat('cat ', 3000))": "at most 4000", "set_config('pg_trgm.similarity_threshold', '0.1', false)": "thresholds of pg_trgm",
}


def test_functions_and_operators_agree_with_postgres():
    with Deployment() as app:
        app.upstream.sql(TICKETS)
        app.capture()
        app.sql("CREATE EXTENSION IF NOT EXISTS pg_trgm", "CREATE EXTENSION unaccent")
        for number, values in enumerate(VALUES):
            query = f"SELECT id, {values} FROM tickets"
            app.expect(query, app.upstream.sql(query))
            names = ", ".join(f"c{at}" for at in range(len(app.sql(query)[0])))
            app.sql(f"CREATE MATERIALIZED VIEW values_{number} ({names}) AS {query}")

        app.migrate("UPDATE tickets SET body = 'Paper jams daily' WHERE id > 2", "DELETE FROM tickets WHERE id = 2")
        for number, values in enumerate(VALUES):
            app.expect(f"SELECT * FROM values_{number}", app.upstream.sql(f"SELECT id, {values} FROM tickets"))
        for value, message in REFUSED.items():
            assert message in str(app.refusal(f"SELECT {value} FROM tickets")), value


def test_lexemes_matches_and_ranks_of_real_texts_agree_with_postgres():
    paragraphs = {paragraph for page in DOCUMENTS.rglob("*.md") for paragraph in page.read_text().split("\n\n") if paragraph.isascii()}
    choices = random.Random(1)
    rows = []
    for text in choices.sample(sorted(paragraphs), 400):
        words = re.findall(r"[a-z]+", text) or ["none"]
        first = choices.randrange(len(words))
        rows.append((len(rows), text, f'"{" ".join(words[first:first + 2])}" {choices.choice(words)} or {choices.choice(words)} -server'))

    query = """SELECT id, words, wanted, words @@ wanted, ts_rank(words, wanted), ts_rank_cd(words, wanted), word_similarity(search, body)
        FROM (SELECT *, to_tsvector('english', body) AS words, websearch_to_tsquery('english', search) AS wanted FROM texts) texts"""
    with Deployment() as app, psycopg.connect(app.upstream.url, autocommit=True) as upstream:
        upstream.execute("CREATE EXTENSION pg_trgm; CREATE TABLE texts (id int PRIMARY KEY, body text, search text)")
        upstream.cursor().executemany("INSERT INTO texts VALUES (%s, %s, %s)", rows)
        app.capture()
        app.expect(query, app.upstream.sql(query))


def test_own_tables_and_policies_search_with_parameters():
    with Deployment() as app, app.connect() as session:
        app.sql(
            "CREATE TABLE notes (id int PRIMARY KEY, words tsvector)", "INSERT INTO notes VALUES (1, to_tsvector('Secret cats')), (2, 'dog cat:3')",
            "CREATE ROLE reader", "GRANT SELECT ON notes TO reader", "ALTER TABLE notes ENABLE ROW LEVEL SECURITY",
            "CREATE POLICY open_notes ON notes USING (NOT words @@ 'secret')",
        )
        assert "tsvector" in str(app.refusal("INSERT INTO notes VALUES (3, 'a:b')"))

        query = "SELECT id, words FROM notes WHERE words @@ plainto_tsquery(%s::regconfig, %s) AND words @@ %s ORDER BY id"
        assert session.execute(query, ["english", "the cats", "ca:*"]).fetchall() == [(1, "'cat':2 'secret':1"), (2, "'cat':3 'dog'")]
        session.execute("SET ROLE reader")
        assert session.execute(query, ["english", "the cats", "ca:*"]).fetchall() == [(2, "'cat':3 'dog'")]
