"""Three workloads of analysis: a wide table of texts, a star of many joins, and arithmetic on `numeric` without a precision.

DuckDB generates the rows. `i` is the number of a row. Each query has the same text in both systems, and only one correct answer.
"""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Table:
    # A column is `name type = value`. The first one is the key.
    columns: list[str]
    # Its rows, as a share of those of the workload.
    share: float = 1

    def definition(self) -> str:
        return ", ".join(column.split(" = ", 1)[0] for column in self.columns)

    def rows(self, workload_rows: int) -> str:
        values = ", ".join(column.split(" = ", 1)[1] for column in self.columns)
        return f"SELECT {values.replace('$rows', str(workload_rows))} FROM range({max(int(workload_rows * self.share), 50)}) numbers(i)"


@dataclasses.dataclass(frozen=True)
class Workload:
    title: str
    target: str
    # The largest table is the first.
    tables: dict[str, Table]
    queries: dict[str, str]


def below(limit: int | str, seed: str) -> str:
    return f"(hash('{seed}' || i) % {limit})::int"


def skewed(limit: int | str, seed: str) -> str:
    """Small numbers are the most frequent."""
    return f"(hash('{seed}' || i) % (1 + hash('{seed}!' || i) % {limit}))::int"


def one_of(seed: str, *values: str) -> str:
    return f"{list(values)}[1 + {skewed(len(values), seed)}]"


WIDE = Workload("Wide table", "≤ 1.1", {"visits": Table([
    "id bigint = i",
    "seen timestamp = TIMESTAMP '2026-06-01' + to_seconds(i * 30 * 86400 // $rows)",
    f"visitor bigint = hash({skewed('($rows // 4)', 'visitor')}) >> 1",
    f"site int = {skewed(2000, 'site')}",
    f"region int = {skewed(300, 'region')}",
    f"width smallint = 320 + 80 * {below(20, 'width')}",
    f"load_ms int = {skewed(9000, 'load')}",
    f"is_bounce boolean = {below(5, 'bounce')} = 0",
    f"url text = 'https://site' || {skewed(2000, 'site')} || '.example/' || {one_of('part', 'news', 'shop', 'wiki', 'video')} || '/' || md5({skewed(500, 'page')}::text)",
    f"referrer text = if({below(3, 'has')} = 0, '', 'https://' || {one_of('from', 'search', 'mail', 'forum')} || '.example/?q=' || {skewed(90000, 'q')})",
    f"title text = {one_of('t', 'Weather', 'Recipes', 'Football', 'Travel', 'Cars')} || ' for day ' || {skewed(40000, 'title')} || ' - the daily page'",
    f"phrase text = if({below(7, 'search')} > 0, '', 'how to ' || {one_of('verb', 'cook', 'repair', 'find', 'learn')} || ' item ' || {skewed(60000, 'item')})",
    f"agent text = 'Mozilla/5.0 (' || {one_of('os', 'Android', 'iPhone', 'Windows', 'X11')} || ') Browser/' || {skewed(120, 'version')} || '.0 like Gecko'",
    f"language text = {one_of('language', 'en', 'de', 'es', 'fr', 'pt', 'ja')}",
    f"model text = if({below(2, 'phone')} = 0, '', 'Phone ' || {skewed(150, 'model')})",
    *(f"label_{number} text = 'value ' || {skewed(10 * 3**(number % 8), f'label{number}')}" for number in range(15)),
    *(f"count_{number} int = {skewed(10 * 4**number, f'count{number}')}" for number in range(10)),
])}, {
    "Totals": "SELECT count(*), sum(load_ms), avg(width) FROM visits WHERE count_1 <> 0",
    "First and last": "SELECT min(seen), max(seen), count(*) FROM visits",
    "Visitors": "SELECT count(DISTINCT visitor) FROM visits",
    "Phrases": "SELECT count(DISTINCT phrase) FROM visits",
    "Regions": "SELECT region, count(*), avg(width), count(DISTINCT visitor) AS visitors FROM visits GROUP BY 1 ORDER BY visitors DESC, 1 LIMIT 10",
    "Models": "SELECT model, count(DISTINCT visitor) AS visitors FROM visits WHERE model <> '' GROUP BY 1 ORDER BY visitors DESC, 1 LIMIT 10",
    "Top phrases": "SELECT language, phrase, count(*) AS n FROM visits WHERE phrase <> '' GROUP BY 1, 2 ORDER BY n DESC, 1, 2 LIMIT 10",
    "Top pages": "SELECT url, count(*) AS n FROM visits GROUP BY 1 ORDER BY n DESC, 1 LIMIT 10",
    "Visitors and phrases": "SELECT visitor, phrase, count(*) AS n FROM visits GROUP BY 1, 2 ORDER BY n DESC, 1, 2 LIMIT 10",
    "Search in addresses": "SELECT count(*) FROM visits WHERE url LIKE '%video/a%'",
    "Search in titles": "SELECT phrase, min(url), min(title), count(*) AS n FROM visits WHERE title LIKE '%Travel%' AND phrase <> '' GROUP BY 1 ORDER BY n DESC, 1 LIMIT 10",
    "Whole rows": "SELECT * FROM visits WHERE url LIKE '%video/a%' ORDER BY load_ms DESC, id LIMIT 10",
    "Lengths": "SELECT site, avg(length(url)) AS mean, count(*) FROM visits GROUP BY 1 HAVING count(*) > 10 ORDER BY mean DESC, 1 LIMIT 25",
    "Referring hosts": "SELECT split_part(referrer, '/', 3), count(*), avg(length(referrer)) FROM visits WHERE referrer <> '' GROUP BY 1",
    "Browsers": "SELECT count(*) FILTER (WHERE agent LIKE '%Android%'), count(*) FILTER (WHERE lower(agent) LIKE '%iphone%') FROM visits",
    "Labels": "SELECT label_0, label_1, label_8, sum(count_3), count(*) FROM visits WHERE label_2 <> 'value 0' GROUP BY 1, 2, 3",
    "One site": """SELECT title, count(*) AS n FROM visits WHERE site = 3 AND seen >= '2026-06-08' AND seen < '2026-06-22' AND NOT is_bounce
        GROUP BY 1 ORDER BY n DESC, 1 LIMIT 10""",
    "Minutes": "SELECT date_trunc('minute', seen), count(*) FROM visits WHERE seen >= '2026-06-14' AND seen < '2026-06-15' GROUP BY 1",
})

SALES = """FROM sales JOIN days ON days.id = day_id JOIN items ON items.id = item_id JOIN stores ON stores.id = store_id
    JOIN buyers ON buyers.id = buyer_id JOIN places ON places.id = buyers.place_id"""
STAR = Workload("Many joins", "≤ 1.1", {
    "sales": Table(["id bigint = i", "day_id int = i * 1000 // $rows", f"item_id int = {below('($rows // 100)', 'item')}",
                    f"store_id int = {skewed(50, 'store')}", f"buyer_id int = {below('($rows // 20)', 'buyer')}", f"offer_id int = nullif({below(50, 'offer')}, 0)",
                    f"quantity int = 1 + {below(20, 'quantity')}", f"price numeric(9, 2) = {below(20000, 'price')} * 0.01",
                    f"cost numeric(9, 2) = {below(15000, 'cost')} * 0.01"]),
    "refunds": Table(["id bigint = i", f"sale_id bigint = i * 10 + {below(10, 'sale')}", f"reason text = {one_of('why', 'size', 'late', 'broken', 'other')}",
                      f"amount numeric(9, 2) = {below(9000, 'amount')} * 0.01"], 0.1),
    "buyers": Table(["id int = i", "name text = 'Buyer ' || md5(i::text)[:10]", f"born int = 1940 + {below(65, 'born')}",
                     f"place_id int = {below('($rows // 100)', 'place')}", f"tier text = {one_of('tier', 'basic', 'silver', 'gold')}"], 0.05),
    "items": Table(["id int = i", f"category text = 'Category ' || {below(10, 'category')}", f"brand text = 'Brand number ' || {below(400, 'brand')}",
                    f"color text = {one_of('color', 'black', 'white', 'red', 'green', 'blue')}"], 0.01),
    "places": Table(["id int = i", f"state text = 'S' || {below(40, 'state')}", f"city text = 'City ' || {below(700, 'city')}"], 0.01),
    "days": Table(["id int = i", "day date = DATE '2024-01-01' + i::int", "year int = year(DATE '2024-01-01' + i::int)",
                   "month int = month(DATE '2024-01-01' + i::int)", "weekday int = i % 7"], 0.001),
    "stores": Table(["id int = i", "store text = 'Store ' || i", f"store_state text = 'S' || {below(40, 'in')}"], 0),
    "offers": Table(["id int = i", f"channel text = {one_of('channel', 'mail', 'radio', 'web')}"], 0),
}, {
    "Brands of a month": """SELECT year, brand, sum(price) AS total FROM sales JOIN days ON days.id = day_id JOIN items ON items.id = item_id
        WHERE month = 11 AND category = 'Category 3' GROUP BY 1, 2 ORDER BY total DESC, 1, 2 LIMIT 100""",
    "Buyers from other states": f"SELECT store, category, sum(price * quantity) {SALES} WHERE year = 2025 AND state <> store_state AND tier = 'gold' GROUP BY 1, 2",
    "Averages with an offer": f"""SELECT brand, avg(quantity), avg(price) {SALES} JOIN offers ON offers.id = offer_id
        WHERE channel = 'web' AND born BETWEEN 1980 AND 1989 AND state IN ('S1', 'S2', 'S3') GROUP BY 1""",
    "Rollup of margins": f"SELECT category, color, sum(price - cost) {SALES} WHERE year = 2024 AND store_state < 'S2' GROUP BY ROLLUP (1, 2)",
    "Refunds by reason": f"SELECT state, reason, count(*), sum(amount) {SALES} JOIN refunds ON sale_id = sales.id WHERE month <= 3 GROUP BY 1, 2",
    "Net sales": """SELECT store, sum(price * quantity - coalesce(amount, 0)) FROM sales JOIN stores ON stores.id = store_id JOIN days ON days.id = day_id
        LEFT JOIN refunds ON sale_id = sales.id WHERE day BETWEEN '2025-03-01' AND '2025-05-31' GROUP BY 1""",
    "Weekdays": """SELECT store, sum(CASE WHEN weekday = 0 THEN price END), sum(CASE WHEN weekday = 5 THEN price END)
        FROM sales JOIN days ON days.id = day_id JOIN stores ON stores.id = store_id GROUP BY 1""",
    "Growth of buyers": """WITH totals AS (SELECT buyer_id, year, sum(price) AS total FROM sales JOIN days ON days.id = day_id GROUP BY 1, 2)
        SELECT name, later.total FROM totals earlier JOIN totals later USING (buyer_id) JOIN buyers ON buyers.id = buyer_id
        WHERE earlier.year = 2024 AND later.year = 2025 AND later.total > 3 * earlier.total ORDER BY 2 DESC, 1 LIMIT 100""",
    "Best brands of each state": f"""SELECT * FROM (SELECT state, brand, rank() OVER (PARTITION BY state ORDER BY sum(price) DESC) AS place {SALES}
        WHERE year = 2026 GROUP BY 1, 2) ranked WHERE place <= 3""",
    "Buyers without a refund": """SELECT tier, state, count(*) FROM buyers JOIN places ON places.id = place_id
        WHERE EXISTS (SELECT 1 FROM sales JOIN days ON days.id = day_id WHERE buyer_id = buyers.id AND year = 2025 AND month = 2)
        AND NOT EXISTS (SELECT 1 FROM sales JOIN refunds ON sale_id = sales.id WHERE buyer_id = buyers.id AND reason = 'broken') GROUP BY 1, 2""",
    "Above the category": """SELECT color, count(*) FROM sales JOIN items ON items.id = item_id JOIN days ON days.id = day_id WHERE year = 2025 AND month = 6
        AND price > (SELECT 1.5 * avg(cost) FROM sales other JOIN items alike ON alike.id = other.item_id WHERE alike.category = items.category) GROUP BY 1""",
    "One city": f"SELECT name, day, store, brand, price {SALES} WHERE city = 'City 7' AND color = 'blue' AND weekday = 2",
})

NUMERICS = Workload("`numeric` without a precision", "≤ 2", {"lines": Table([
    "id bigint = i", f"account int = {below(1000, 'account')}", f"kind text = {one_of('kind', 'sale', 'fee', 'refund')}",
    f"amount numeric = ({below(5000000, 'amount')} - 500000) * 0.01", f"quantity numeric = 1 + {below(40, 'quantity')}", f"rate numeric = {below(25, 'rate')} * 0.01",
])}, {
    "Sum": "SELECT sum(amount) FROM lines",
    "Sums by account": "SELECT account, sum(amount), avg(amount) FROM lines GROUP BY 1",
    "Products": "SELECT sum(amount * quantity * (1 + rate)) FROM lines",
    "Rounded tax": "SELECT kind, sum(round(amount * rate, 2)) FROM lines GROUP BY 1",
    "Large amounts": "SELECT count(*), sum(amount - quantity) FROM lines WHERE amount > 20000",
    "Balance": "SELECT account, sum(CASE WHEN kind = 'refund' THEN -amount ELSE amount END) FROM lines GROUP BY 1",
})
