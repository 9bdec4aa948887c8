"""Random queries for `random-queries --structure`, with simple values and difficult structure.

All values are small integers. Tables, WITH queries, aliases and columns take their names from the same short lists, so names
hide each other. The result of a query is defined whichever column a name refers to. Some queries are invalid on purpose.
"""

import collections

from query_generator import OPERATORS, Generator, Query

COLUMNS, RELATIONS = ["a", "a", "b", "b", "c", "id", "d", "e"], ["r", "s", "t", "x", "y", "w"]
# `star` lists the columns of `*`. It differs from the columns of `relations` after a join with USING.
Level = collections.namedtuple("Level", "relations star")
# `levels` has the FROM clauses of the enclosing queries, innermost last. `tables` includes the visible WITH queries.
Scope = collections.namedtuple("Scope", "levels tables")


def inside(scope, level):
    return Scope([*scope.levels, level], scope.tables)


def positions(columns):
    return ", ".join(str(at + 1) for at in range(len(columns)))


class StructureGenerator(Generator):
    """A form of query returns its text and the names of its result columns."""

    def __init__(self, seed):
        super().__init__(seed)
        self.has_extremes = False
        self.tables = {table: [(name, "int", "int") for name in names.split()] for table, names in {"r": "id a b", "s": "id c a", "t": "id b c"}.items()}

    def names(self, count):
        """Column names, which are rarely repeated."""
        return self.rng.choices(COLUMNS, k=count) if count > 6 or self.chance(0.03) else self.rng.sample(sorted(set(COLUMNS)), count)

    def name(self, scope, out=None):
        """A reference to a column of the query that is `out` levels further out."""
        levels = [level for level in scope.levels if level.relations]
        if not levels:
            return str(self.rng.randint(0, 3))
        out = self.pick([0] * 20 + [1] * 4 + [2]) if out is None else out
        level = levels[max(len(levels) - 1 - out, 0)]
        relation, columns = self.pick(level.relations)
        column = self.pick(columns)
        is_hidden = level is not levels[-1] and column in levels[-1].star
        is_bare = self.chance(0.01 if level.star.count(column) > 1 else 0.1 if is_hidden else 0.6)
        return column if is_bare or relation is None else f"{relation}.{column}"

    def number(self, scope, depth=0):
        if depth > 0 and self.chance(0.15):
            return self.single(scope, depth - 1)
        one, other = self.name(scope), self.name(scope)
        return self.pick([one] * 8 + [f"({one} + {other})", f"({one} % 3)", f"(- {one})", f"coalesce({one}, {other}, 0)", f"({self.rng.randint(0, 3)} + 0)",
                                      f"CASE WHEN {one} IS NULL THEN 1 ELSE {other} END", self.pick([f"nullif({one}, 1)", f"coalesce(2, {one})"])])

    def total(self, scope):
        # An aggregate of outer columns alone would belong to the outer query.
        value = self.name(scope, 0) + f" + {self.number(scope, self.chance(0.5))}" * self.chance(0.2)
        call = self.pick(["count(*)", f"count({value})", f"count(DISTINCT {value})", f"sum({value})", f"min({value})", f"max({value})"])
        return call + f" FILTER (WHERE {self.test(Scope(scope.levels[-1:], scope.tables), 0)})" * self.chance(0.1)

    def single(self, scope, depth):
        """A subquery with one column. Few of them can have several rows."""
        if self.chance(0.06):
            return self.unlimited(scope)
        if self.chance(0.12):
            return self.element(scope)
        if self.chance(0.4):
            source, inner = self.rows(scope, depth)
            return f"(SELECT {self.total(inner)} {source})::int"
        if self.chance(0.2):
            table, alias = self.pick("rst"), self.pick(RELATIONS)
            inner = inside(scope, Level([(alias, scope.tables[table])], scope.tables[table]))
            return f"(SELECT {self.number(inner)} FROM {table} {alias} WHERE {alias}.id = {self.name(inner, 1)})"
        text, _ = self.statement(scope, depth, 1, is_open=True)
        return f"({text} ORDER BY 1{self.direction()} LIMIT 1)"

    def unlimited(self, scope):
        """A scalar subquery whose number of rows depends on the data."""
        table, alias = self.pick("rst"), self.pick(RELATIONS)
        inner = inside(scope, Level([(alias, scope.tables[table])], scope.tables[table]))
        return f"(SELECT {self.pick(['', 'DISTINCT '])}{self.number(inner)} FROM {table} {alias} WHERE {self.name(inner, 0)} = {self.pick([self.rng.randint(0, 5), self.name(inner, 1)])})"

    def needed(self, tables):
        """A query that needs the value of such a subquery for every row, so that it must fail if PostgreSQL does."""
        table = self.pick("rst")
        value = self.unlimited(Scope([Level([("x0", tables[table])], tables[table])], tables))
        return self.pick([f"SELECT x0.id, {value} AS v FROM {table} x0", f"SELECT x0.id FROM {table} x0 WHERE x0.id > {value}", f"SELECT sum(x0.id + {value}) FROM {table} x0"])

    def element(self, scope):
        """A value that depends on the order of rows that PostgreSQL does not need to sort."""
        values, alias, (column,) = [self.number(scope) for _ in range(3)], self.pick(RELATIONS), self.names(1)
        source = self.pick([f"unnest(ARRAY[{', '.join(values)}])", f"(VALUES ({'), ('.join(values)}))", f"generate_series(4, {values[0]} % 3, -1)", self.series(scope),
                            f"({' UNION ALL '.join(self.branch(scope, value) for value in values)})"])
        inner, at = inside(scope, Level([(alias, [column])], [column])), self.rng.randint(0, 2)
        rows = f"SELECT {self.number(inner)} FROM {source} {alias}({column})" + f" WHERE {self.test(inner, 0)}" * self.chance(0.5)
        return self.pick([f"({rows} OFFSET {at} LIMIT 1)", f"(ARRAY({rows}))[{at + 1}]"])

    def series(self, scope):
        """A subquery with one column and a defined order. It can have enough rows for a sort to change the order of ties."""
        source, inner = self.rows(scope, 0)
        rows = f"(SELECT {self.pick(['', 'DISTINCT '])}{self.number(inner)} {source} ORDER BY 1{self.direction()}) x0(a)"
        last = self.pick([3, 40])
        return self.pick([f"(SELECT * FROM generate_series({last}, 0, -1) x0)", f"(SELECT unnest(ARRAY[7, a, 1]) FROM {rows})",
                          f"(SELECT (a + count(*) OVER ())::int FROM {rows})", f"(SELECT b FROM {rows}, generate_series(2, a % 3, -1) y0(b))",
                          f"(SELECT b FROM (SELECT a, unnest(ARRAY[7, a, 1]) AS b FROM {rows} ORDER BY a{self.direction()}) y0)",
                          f"(SELECT b FROM generate_series(9, 1, -1) x0(a), generate_series(a, a + {last // 10}) y0(b))"])

    def branch(self, scope, value):
        """A branch of UNION ALL whose rows have a defined order."""
        source, inner = self.rows(scope, 0)
        return self.pick([f"SELECT {value}", f"SELECT {self.total(inner)}::int {source}", f"SELECT {self.rng.randint(0, 9)} {source}", self.series(scope),
                          f"(SELECT {self.number(inner)} {source} ORDER BY 1{self.direction()}{self.pick(['', ' LIMIT 2'])})"])

    def test(self, scope, depth):
        if depth > 0 and self.chance(0.55):
            width, negation = self.pick([1, 1, 1, 2]), self.pick(["", "NOT "])
            (text, _), row = self.statement(scope, depth - 1, width), ", ".join(self.number(scope) for _ in range(width))
            quantified = f"({row}) {self.pick(OPERATORS) if width == 1 else '='} {self.pick(['ANY', 'ALL']) if width == 1 else 'ANY'} ({text})"
            return self.pick([f"{negation}EXISTS ({text})", f"({row}) {negation}IN ({text})", quantified, quantified])
        if self.chance(0.2):
            return f"({self.test(scope, depth)} {self.pick(['AND', 'OR'])} {self.test(scope, 0)})"
        if len(scope.levels) > 1 and self.chance(0.25):
            # Several columns of the same name in correlated conditions.
            relations = [(name, columns) for name, columns in scope.levels[-1].relations if name] or [("x", ["a"])]
            return " AND ".join(f"{name}.{min(columns, key=lambda own: own != 'id')} {self.pick(OPERATORS)} {self.name(scope, 1)}" for name, columns in relations)
        one, other = self.name(scope, 0), self.name(scope, self.pick([1, 1, 2])) if self.chance(0.6) else self.number(scope, depth)
        return self.pick([f"{one} {self.pick(OPERATORS)} {other}"] * 4 + [f"{one} IS {self.pick(['', 'NOT '])}NULL", f"{one} {self.pick(OPERATORS)} {self.rng.randint(0, 5)}"])

    def entry(self, scope, left, depth):
        """One relation of a FROM clause, as its text, its name and its columns."""
        used = [name for name, _ in left.relations]
        alias = self.pick([name for name in RELATIONS if name not in used or self.chance(0.005)])
        lateral = "LATERAL " if left.relations and self.chance(0.3) else ""
        visible, form = inside(scope, left) if lateral else scope, self.rng.random()
        if form < 0.1:
            bound = f"{self.name(visible, 0)} % 4" if lateral else self.rng.randint(0, 4)
            column, ordinality = self.names(2)
            call = self.pick([f"generate_series({self.rng.randint(0, 2)}, {bound})", f"unnest(ARRAY[{bound}, 1, NULL])"])
            return self.pick([(f"{lateral}{call} {alias}", alias, [alias]), *[(f"{lateral}{call} {alias}({column})", alias, [column])] * 2,
                              (f"{lateral}{call} WITH ORDINALITY {alias}({column}, {ordinality})", alias, [column, ordinality])])
        if form < 0.15:
            rows = self.some(lambda: f"({self.rng.randint(0, 3)}, {self.pick([0, 1, 'NULL::int', self.number(visible)])})", 3)
            text, columns = f"{lateral}(VALUES {', '.join(rows)})", ["column1", "column2"]
        elif form < 0.55 and depth > 0:
            text, columns = self.statement(visible, depth - 1)
            text = f"{lateral}({text})"
        else:
            # The latest WITH query and the tables of the enclosing queries are the most likely ones.
            enclosing = [name for level in scope.levels for name, _ in level.relations if name in scope.tables]
            text = self.pick([*scope.tables, *list(scope.tables)[-1:] * 2, *enclosing * 2])
            columns = scope.tables[text]
            if text not in used and self.chance(0.5):
                return text, text, columns
        renamed = self.names(self.rng.randint(1, len(columns))) if self.chance(0.15) else []
        return f"{text} {alias}" + f"({', '.join(renamed)})" * bool(renamed), alias, renamed + columns[len(renamed):]

    def joined(self, scope, depth, count):
        text, name, columns = self.entry(scope, Level([], []), depth)
        level, has_comma = Level([(name, columns)], columns), False
        for _ in range(count):
            other, name, columns = self.entry(scope, level, depth)
            common = [column for column in level.star if level.star.count(column) == 1 == columns.count(column)]
            join = self.pick(["INNER", "LEFT"] if other.startswith("LATERAL") else ["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"])
            both = Level([*level.relations, (name, columns)], level.star + columns)
            if has_comma or self.chance(0.15):
                text, has_comma = f"{text}, {other}", True
            elif common and self.chance(0.35):
                keys = common if (is_natural := self.chance(0.25)) else self.rng.sample(common, min(len(common), self.pick([1, 1, 2])))
                text += f" NATURAL {join} JOIN {other}" if is_natural else f" {join} JOIN {other} USING ({', '.join(keys)})"
                both = Level(both.relations, keys + [column for column in both.star if column not in keys])
            else:
                one, own = self.pick(level.relations)
                on = f"{one}.{self.pick(own)} {'=' if join == 'FULL' else self.pick(OPERATORS)} {name}.{self.pick(columns)}"
                text += f" {join} JOIN {other} ON {on}"
                if join != "FULL" and self.chance(0.25):
                    text += f" AND {self.test(inside(scope, both), depth * self.chance(0.3))}"
            level = both
        if count and not has_comma and self.chance(0.03):
            alias = self.pick(RELATIONS)
            # PostgreSQL gets a full join as a subquery. See `for_postgres`.
            return f"({'/* full */ ' * ('FULL' in text)}{text}) {alias}", Level([(alias, level.star)], level.star)
        return text, level

    def rows(self, scope, depth):
        """FROM and WHERE, and the scope of the select list."""
        text, level = self.joined(scope, depth, self.pick([0, 0, 0, 0, 1, 1, 2] if depth else [0, 0, 1]))
        inner = inside(scope, level)
        return f"FROM {text}" + (f" WHERE {self.test(inner, depth)}" if self.chance(0.7 if scope.levels else 0.4) else ""), inner

    def labeled(self, values):
        """A select list. A column keeps its own name in some of them."""
        items, columns = [], []
        for value, name in zip(values, self.names(len(values))):
            own = value.rpartition(".")[2]
            keeps = value.replace(".", "").isidentifier() and own not in columns and self.chance(0.5)
            name = own if keeps else name if name not in columns or self.chance(0.1) else f"f{len(columns)}"
            items.append(value if keeps else f"{value} AS {name}")
            columns.append(name)
        return ", ".join(items), columns

    def window(self, scope):
        """A call that gives the same value to tied rows."""
        window = f"PARTITION BY {self.name(scope, 0)} " * self.chance(0.5) + f"ORDER BY {self.number(scope)}{self.direction()}"
        call = self.pick(["rank()", "dense_rank()", "count(*)", f"sum({self.number(scope, self.chance(0.3))})", f"max({self.name(scope)})"])
        return f"({call} OVER ({window}))::int"

    def group(self, scope, depth, width):
        source, inner = self.rows(scope, depth)
        keys = [self.name(inner, 0) for _ in range(self.pick([0, 1, 1, 1, 2]))]
        is_rollup = len(keys) == 1 and not scope.levels and self.chance(0.2)
        grouped = inside(scope, Level([(key.rpartition(".")[0] or None, [key.rpartition(".")[2]]) for key in keys], []))
        values = [self.pick([f"{self.total(inner)}::int", self.pick(keys or ["1"]), self.number(grouped, depth)]) for _ in range(width)]
        values[-1] = f"{self.total(inner)}::int" if not keys else values[-1]
        items, columns = self.labeled(values)
        # GROUP BY accepts positions and result names, but prefers the name of an input column.
        written = [self.pick([key, key, str(values.index(key) + 1), columns[values.index(key)]]) if key in values else key for key in keys]
        text = f"SELECT {items} {source}" + f" GROUP BY {('ROLLUP ({})' if is_rollup else '{}').format(', '.join(written))}" * bool(keys)
        if self.chance(0.25):
            text += f" HAVING {self.pick([f'{self.total(inner)} {self.pick(OPERATORS)} {self.number(grouped, depth)}', self.test(grouped, depth)])}"
        # PostgreSQL 15 omits the sort by a key of ROLLUP that a condition makes constant, although its total is NULL.
        if is_rollup:
            return f"SELECT * FROM ({text} OFFSET 0) x0", columns, []
        return text, columns, [*keys, self.total(inner)]

    def simple(self, scope, depth, width):
        """A SELECT without ORDER BY. Also returns the expressions by which it can be sorted."""
        if self.chance(0.25):
            return self.group(scope, depth, width or self.rng.randint(1, 3))
        source, inner = ("", scope) if self.chance(0.04) else self.rows(scope, depth)
        keys = [self.number(inner, depth * self.chance(0.3))] if source else []
        if source and not width and self.chance(0.25):
            name, columns = self.pick([("", inner.levels[-1].star), *inner.levels[-1].relations])
            return f"SELECT {name}{'.' * bool(name)}* {source}", columns, keys
        items, columns = self.labeled([self.window(inner) if self.chance(0.1) else self.number(inner, depth) for _ in range(width or self.rng.randint(1, 3))])
        is_distinct = self.chance(0.12)
        return f"SELECT {'DISTINCT ' * is_distinct}{items} {source}", columns, [] if is_distinct else keys

    def recursive(self, scope, name):
        (start, _), (step, value) = self.statement(scope, 0, 1), self.names(2)
        table = self.pick([table for table in scope.tables if table != name])
        edge = f"SELECT x0.{step} + 1, y0.{self.pick(scope.tables[table])} FROM {name} x0 JOIN {table} y0 ON x0.{value} = y0.{self.pick(scope.tables[table])}"
        rest = self.pick([edge, f"SELECT {step} + 1, {value} % 2 FROM {name} x0"])
        return f"({step}, {value}) AS (SELECT 0, * FROM ({start}) x0 UNION{self.pick(['', ' ALL'])} {rest} WHERE x0.{step} < 2)", [step, value]

    def with_clause(self, scope, depth):
        queries, is_recursive = [], self.chance(0.1)
        for name in ["w"] if is_recursive else self.rng.sample(RELATIONS, self.pick([1, 1, 2])):
            others = {table: columns for table, columns in scope.tables.items() if table != name}
            own = Scope(scope.levels if self.chance(0.2) else [], others if is_recursive else scope.tables)
            if is_recursive:
                text, columns = self.recursive(own, name)
            else:
                text, columns = self.statement(own, depth - 1)
                renamed = self.names(self.rng.randint(1, len(columns))) if self.chance(0.2) else []
                text = f"({', '.join(renamed)})" * bool(renamed) + f" AS {self.pick([''] * 6 + ['MATERIALIZED ', 'NOT MATERIALIZED '])}({text})"
                columns = renamed + columns[len(renamed):]
            queries.append(name + text)
            scope = Scope(scope.levels, others | {name: columns})
        return f"WITH {'RECURSIVE ' * is_recursive}{', '.join(queries)} ", scope

    def copies(self, scope, depth):
        """Reads rows twice that SQL may choose freely, and counts the differences."""
        source, inner = self.rows(Scope([], scope.tables), depth)
        one, other, key = (self.name(inner) for _ in range(3))
        rows = self.pick([f"{one}, {other} {source} ORDER BY {key} + 0 LIMIT 3", f"{one}, {other} {source} LIMIT 2 OFFSET 1", f"DISTINCT ON ({key} + 0) {one}, {other} {source}",
                          f"{one}, row_number() OVER (ORDER BY {key}) {source}", f"{one}, lag({other}) OVER (PARTITION BY {key}) {source}"])
        lost = self.pick(["(SELECT * FROM w EXCEPT ALL SELECT * FROM w) x",
                          "w x WHERE NOT EXISTS (SELECT 1 FROM w WHERE a IS NOT DISTINCT FROM x.a AND b IS NOT DISTINCT FROM x.b)"])
        return f"WITH w(a, b) AS (SELECT {rows}) SELECT count(*)::int AS a FROM {lost}", ["a"]

    def bounds(self):
        """Compares few columns many times with few values, some of which are constant columns. The optimizer merges such conditions."""
        def constant():
            return self.pick(["0", "1", "1", "2", "3", "NULL::int"])

        def term(names):
            one, other, negation = self.pick(names), lambda: self.pick([*names, constant(), constant()]), self.pick(["", "", "NOT "])
            return self.pick([f"{one} {self.pick(['=', *OPERATORS])} {other()}"] * 6 + [f"{one} {negation}IN ({other()}, {other()})", f"{one} IS {negation}NULL",
                             f"{one} {negation}BETWEEN {other()} AND {other()}", f"{one} IS {negation}DISTINCT FROM {other()}"])

        def condition(*names):
            return " AND ".join(self.some(lambda: self.pick([term(names)] * 4 + [f"({term(names)} OR {term(names)})", f"NOT ({term(names)} AND {term(names)})"]), 3))

        def rows():
            where = f" WHERE {condition('a')}" * self.chance(0.5)
            return f"SELECT {self.pick(['', '', 'DISTINCT '])}a, {constant()} AS b FROM {self.pick('rs')}{where}{self.pick(['', '', ' GROUP BY a'])}"

        left = self.pick([rows(), rows(), f"{rows()} UNION ALL {rows()}"])
        if self.chance(0.5):
            return f"SELECT * FROM ({left}) x WHERE {condition('a', 'b')}"
        names, join = ["x.a", "x.b", "y.a", "y.b"], self.pick(["INNER", "LEFT", "RIGHT"])
        on = f"x.a {self.pick(['=', 'IS NOT DISTINCT FROM'])} y.{self.pick('aab')}" + f" AND {condition(*names)}" * self.chance(0.4)
        return f"SELECT x.*, y.a AS c, y.b AS d FROM ({left}) x {join} JOIN ({rows()}) y ON {on} WHERE {condition(*names)}"

    def permuted(self):
        """A set operation whose branches have the same column names in different orders. Some branches have no rows."""
        def rows(depth):
            if depth > 0:
                return f"({rows(self.rng.randrange(depth))}) {self.pick(['UNION', 'UNION', 'UNION ALL', 'EXCEPT'])} ({rows(self.rng.randrange(depth))})"
            values = self.rng.sample(["1", "2", "id", "a", "a + 1"], 3)
            items = ", ".join(f"{value} AS {name}" for value, name in zip(values, self.rng.sample("abc", 3)))
            return f"SELECT {self.pick(['', 'DISTINCT '])}{items} FROM {self.pick('rs')}{self.pick(['', '', ' WHERE false'])}"

        text = rows(self.pick([1, 2, 3]))
        where = f" WHERE {self.pick('abc')} {self.pick(OPERATORS)} {self.pick(['1', '2', 'a'])}" * self.chance(0.5)
        return f"SELECT {self.pick(['*', 'c, a', 'DISTINCT b', 'min(a) AS a, max(b) AS b'])} FROM ({text}) x{where}"

    def statement(self, scope, depth, width=None, is_open=False):
        """A query with `width` columns. If it `is_open`, the caller adds ORDER BY."""
        if depth > 0 and width in (None, 1) and self.chance(0.02):
            return self.copies(scope, depth - 1)
        start, scope = self.with_clause(scope, depth) if depth > 0 and self.chance(0.3) else ("", scope)
        text, columns, keys = self.simple(scope, depth, width)
        if len(columns) < 4 and self.chance(0.15):
            for _ in range(self.pick([1, 1, 2])):
                other = self.simple(scope, 0, len(columns))[0] if self.chance(0.7) else f"({self.statement(scope, max(depth - 1, 0), len(columns))[0]})"
                text, keys = f"{text} {self.pick(['UNION', 'UNION', 'INTERSECT', 'EXCEPT'])}{self.pick(['', ' ALL'])} {other}", []
        if not is_open and self.chance(0.25):
            # The positions at the end order all ties. A plain name means a result column before an input column.
            key = self.pick([key for key in [*keys, *keys, *columns] if not key.isdigit()] + [str(len(columns))])
            if text.startswith("SELECT") and keys and not text.startswith("SELECT DISTINCT") and self.chance(0.25):
                text = text.replace("SELECT", f"SELECT DISTINCT ON ({key})", 1)
            limit = self.pick(["", " LIMIT 1", " LIMIT 3", " LIMIT 4 OFFSET 1", " OFFSET 2", " FETCH FIRST 2 ROWS ONLY"])
            text += f" ORDER BY {key}{self.direction()}, {positions(columns)}{limit}"
        return start + text, columns

    def query(self):
        tables = {table: [name for name, *_ in columns] for table, columns in self.tables.items()}
        if self.chance(0.1):
            return Query(self.bounds(), False)
        if self.chance(0.03):
            return Query(self.permuted(), False)
        if self.chance(0.03):
            return Query(self.needed(tables), True)
        if self.chance(0.03):
            branches = [self.branch(Scope([], tables), self.rng.randint(0, 9)) for _ in range(self.pick([2, 3]))]
            return Query(f"SELECT * FROM ({' UNION ALL '.join(branches)}) x(a) LIMIT {self.rng.randint(1, 9)} OFFSET {self.pick([0, 0, 25])}", False)
        return Query(self.statement(Scope([], tables), self.pick([0, 1, 1, 1, 2, 2]))[0], False)
