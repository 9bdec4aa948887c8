"""The tables, rows and queries of product analytics: what the visitors of a web shop do in 90 days.

DuckDB generates the rows. Each query has the same text in all systems, and only one correct answer.
"""

import hashlib
import uuid

EVENTS_PER_PERSON = 50
EVENTS_PER_SESSION = 10
DAYS = 90

# The largest table is the first.
TABLES = {
    "events": "id uuid, person_id uuid, session_id uuid, name text, sent_at timestamptz, url text, duration_ms int, revenue numeric, props jsonb",
    "persons": "id uuid, email text, created_at timestamptz, plan text, props jsonb",
}
DUCKDB_TYPES = {"timestamptz": "timestamp", "jsonb": "json", "numeric": "numeric(18, 2)"}
INDEXES = ["CREATE INDEX events_by_time ON events (sent_at)", "CREATE INDEX events_by_person ON events (person_id, sent_at)"]


def rows(table, events):
    """A query for DuckDB. `i` is the number of a row, in the order of time. A session belongs to a person who already exists."""
    persons = max(events // EVENTS_PER_PERSON, 1)

    def time(count):
        return f"TIMESTAMP '2026-01-01' + to_microseconds(i * {DAYS * 86_400_000_000 // count})"

    def one_of(number, *values):
        return f"{list(values)}[1 + (hash('{values[0]}' || {number}) % {len(values)})::int]"

    if table == "persons":
        return f"""SELECT md5('person' || i)::uuid, 'person' || i || '@' || {one_of('i', 'mail', 'post', 'work')} || '.example', {time(persons)},
            {one_of('i', 'free', 'free', 'free', 'team', 'business')},
            json_object('company', 'Company ' || hash(i) % 500, 'seats', 1 + hash(i + 1) % 50, 'newsletter', i % 3 = 0) FROM range({persons}) numbers(i)"""

    return f"""SELECT md5('event' || i)::uuid, md5('person' || person)::uuid, md5('session' || visit)::uuid, name, {time(events)},
            'https://' || {one_of('visit', 'www', 'www', 'm')} || '.shop.example' || path || '?ref=' || hash('ref' || i) % 1000,
            if(name = 'pageview', 20 + hash('a' || i) % 60 * (hash('b' || i) % 60), NULL),
            if(name = 'purchase', (100 + hash('revenue' || i) % 30000)::int * 0.01, NULL),
            json_object('browser', {one_of('person', 'Chrome', 'Chrome', 'Safari', 'Firefox', 'Edge')},
                'os', {one_of('person', 'Android', 'iOS', 'Windows', 'macOS', 'Linux')}, 'device', {one_of('visit', 'phone', 'desktop', 'tablet')},
                'country', {one_of('person', 'US', 'US', 'DE', 'IN', 'BR', 'JP', 'FR', 'GB', 'NG', 'SE')}, 'path', path,
                'screen_width', 320 + hash('width' || visit) % 20 * 80, 'is_new', visit % 7 = 0, 'version', '2.' || i * 12 // {events},
                'utm', json_object('source', {one_of('visit', 'search', 'mail', 'social', 'direct')}, 'campaign', 'campaign ' || hash(visit) % 40),
                'flags', json_array({one_of('person', 'new-cart', 'old-cart')}, {one_of('person', 'dark', 'light')}))
        FROM (SELECT i, i // {EVENTS_PER_SESSION} AS visit,
                hash('person' || visit) % (1 + visit * {EVENTS_PER_SESSION} * {persons} // {events})::ubigint AS person,
                {one_of('i', '/products/', '/products/', '/blog/', '/help/')} || hash('page' || i) % 200 AS path, hash('name' || i) % 100 AS share,
                CASE WHEN share < 60 THEN 'pageview' WHEN share < 80 THEN 'click' WHEN share < 88 THEN 'search' WHEN share < 95 THEN 'add_to_cart'
                    WHEN share < 98 THEN 'checkout' ELSE 'purchase' END AS name
            FROM range({events}) numbers(i)) numbered"""


PERSON = uuid.UUID(hashlib.md5(b"person17").hexdigest())
LAST_DAY, LAST_WEEK, LAST_MONTH = (f"sent_at >= '2026-03-{day}'" for day in ("31", "25", "02"))

# DuckDB gives ->> a low precedence, so it has parentheses in conditions.
QUERIES = {
    "Events per day": "SELECT sent_at::date, count(*) FROM events GROUP BY 1",
    "Daily active persons": f"SELECT date_trunc('day', sent_at)::date, count(DISTINCT person_id) FROM events WHERE {LAST_MONTH} GROUP BY 1",
    "Persons per event": "SELECT name, count(*), count(DISTINCT person_id) FROM events GROUP BY 1",
    "Hours of the week": "SELECT extract(dow FROM sent_at), extract(hour FROM sent_at), count(*) FROM events GROUP BY 1, 2",
    "Revenue per week": "SELECT date_trunc('week', sent_at)::date, sum(revenue), avg(revenue), max(revenue) FROM events WHERE name = 'purchase' GROUP BY 1",
    "Best customers": """SELECT email, sum(revenue) AS total FROM events JOIN persons ON persons.id = person_id WHERE revenue IS NOT NULL
        GROUP BY 1 ORDER BY total DESC, email LIMIT 20""",

    "Funnel by person": """SELECT count(viewed), count(*) FILTER (WHERE added > viewed), count(*) FILTER (WHERE added > viewed AND bought > added)
        FROM (SELECT min(sent_at) FILTER (WHERE name = 'pageview') AS viewed, min(sent_at) FILTER (WHERE name = 'add_to_cart') AS added,
            max(sent_at) FILTER (WHERE name = 'purchase') AS bought FROM events GROUP BY person_id) steps""",
    "Funnel within an hour": f"""WITH added AS (SELECT person_id, min(sent_at) AS added_at FROM events WHERE name = 'add_to_cart' AND {LAST_MONTH} GROUP BY 1)
        SELECT count(DISTINCT added.person_id), count(DISTINCT bought.person_id) FROM added LEFT JOIN events bought ON bought.person_id = added.person_id
            AND name = 'purchase' AND sent_at BETWEEN added_at AND added_at + INTERVAL '1 hour'""",
    "Next events": f"""SELECT name, next, count(*) FROM (SELECT name, lead(name) OVER (PARTITION BY session_id ORDER BY sent_at) AS next FROM events
        WHERE {LAST_MONTH}) pairs GROUP BY 1, 2""",
    "Frequent paths": f"""SELECT steps, count(*) AS sessions FROM (SELECT string_agg(name, ' > ' ORDER BY sent_at) AS steps FROM events
        WHERE {LAST_MONTH} AND name <> 'pageview' GROUP BY session_id) paths GROUP BY 1 ORDER BY sessions DESC, steps COLLATE "C" LIMIT 10""",
    "Abandoned carts": f"""SELECT count(*) FROM events added WHERE name = 'add_to_cart' AND {LAST_WEEK}
        AND NOT EXISTS (SELECT 1 FROM events bought WHERE bought.session_id = added.session_id AND bought.name = 'purchase')""",

    "Weekly retention": """SELECT date_trunc('week', created_at)::date, date_trunc('week', sent_at)::date, count(DISTINCT person_id)
        FROM events JOIN persons ON persons.id = person_id GROUP BY 1, 2""",
    "Active days": """SELECT days, count(*) FROM (SELECT count(DISTINCT sent_at::date) AS days FROM events GROUP BY person_id) active GROUP BY 1""",
    "Revenue by cohort and plan": """SELECT date_trunc('month', created_at)::date, plan, sum(revenue), count(DISTINCT person_id)
        FROM events JOIN persons ON persons.id = person_id WHERE name = 'purchase' GROUP BY 1, 2""",
    "Events of one company": """SELECT name, count(*) FROM events JOIN persons ON persons.id = person_id
        WHERE (persons.props->>'company') = 'Company 7' GROUP BY 1""",

    "Load time percentiles per day": """SELECT sent_at::date, percentile_cont(0.5) WITHIN GROUP (ORDER BY duration_ms),
        percentile_cont(0.95) WITHIN GROUP (ORDER BY duration_ms) FROM events WHERE name = 'pageview' GROUP BY 1""",
    "Median per person": """SELECT count(*), avg(median) FROM (SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY duration_ms) AS median
        FROM events GROUP BY person_id) medians""",
    "Session length": """SELECT avg(seconds), percentile_cont(0.9) WITHIN GROUP (ORDER BY seconds)
        FROM (SELECT extract(epoch FROM max(sent_at) - min(sent_at)) AS seconds FROM events GROUP BY session_id) sessions""",
    "Time between events": f"""SELECT name, avg(extract(epoch FROM sent_at - previous))
        FROM (SELECT name, sent_at, lag(sent_at) OVER (PARTITION BY person_id ORDER BY sent_at) AS previous FROM events WHERE {LAST_MONTH}) gaps GROUP BY 1""",

    "Breakdown by a property": "SELECT props->>'browser', count(*) FROM events GROUP BY 1",
    "Breakdown by three properties": f"SELECT props->>'country', props->>'os', props->>'device', count(*) FROM events WHERE {LAST_MONTH} GROUP BY 1, 2, 3",
    "Revenue by a nested property": "SELECT props->'utm'->>'source', sum(revenue) FROM events WHERE name = 'purchase' GROUP BY 1",
    "Filter by a numeric property": """SELECT name, avg((props->>'screen_width')::int) FROM events
        WHERE (props->>'device') = 'phone' AND (props->>'screen_width')::int < 800 GROUP BY 1""",
    "First source of each person": """SELECT source, count(*) FROM (SELECT DISTINCT ON (person_id) props->'utm'->>'source' AS source FROM events
        WHERE name = 'search' ORDER BY person_id, sent_at) first_events GROUP BY 1""",
    "Sections of the site": rf"""SELECT regexp_replace(url, '^https://(?:www\.)?([^/]+/[a-z]+)/.*$', '\1'), count(*) FROM events
        WHERE name = 'pageview' AND {LAST_MONTH} GROUP BY 1""",

    "Latest events": "SELECT id, sent_at, name, props->>'path' FROM events ORDER BY sent_at DESC LIMIT 50",
    "Latest purchases with their persons": """SELECT sent_at, email, revenue, events.props->>'country' FROM events JOIN persons ON persons.id = person_id
        WHERE name = 'purchase' ORDER BY sent_at DESC LIMIT 50""",
    "Slowest page views": "SELECT sent_at, duration_ms, props->>'path' FROM events WHERE duration_ms IS NOT NULL ORDER BY duration_ms DESC, sent_at LIMIT 50",
    "Timeline of one person": f"SELECT sent_at, name, props->>'path' FROM events WHERE person_id = '{PERSON}' ORDER BY sent_at DESC LIMIT 100",
    "The last day by hour": f"""SELECT extract(hour FROM sent_at), props->>'device', count(*), count(DISTINCT person_id) FROM events
        WHERE {LAST_DAY} GROUP BY 1, 2""",
}
