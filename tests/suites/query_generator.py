"""Random tables, rows and queries for `random-queries`. SQL defines exactly one result for each query.

Expressions come from templates, in which `<int>` is any expression of that kind and `<T>` has the template's own kind.
Where SQL may return either of two equal values, such as 1.0 and 1.00, the query normalizes the result.
"""

import collections
import random
import re

# A strict query needs every value that it computes, so it must fail if PostgreSQL fails.
Query = collections.namedtuple("Query", "text is_strict")


def choices(text):
    return [choice.strip() for choice in re.split(r"[;\n]", text) if choice.strip()]


TYPES = {"int": choices("int; int; bigint; smallint"), "num": choices("numeric; numeric(10,2); numeric(18,4); numeric(38,18); numeric(50,3)"),
         "float": choices("float8; float8; real"), "text": ["text"], "bool": ["boolean"], "date": ["date"], "time": ["timestamp"],
         "zoned": ["timestamptz"], "span": ["interval"], "ints": ["int[]"], "json": ["jsonb"]}
# Sums of these floats are exact in any order.
VALUES = {"int": [0, 1, 1, 2, 2, 3, 5, -1, -7, 10, 100], "num": "0 0.00 1 1.0 1.00 1.5 2.50 -2.5 0.125 3.14159 -0.005 10 99.995 12345.678".split(),
          "float": "0 -0 1 1.5 2.5 -2.5 0.25 3 -8 100".split(), "text": ["", "a", "A", "ab", "abc", "b", "a b", " a ", "abab", "10", "a,b", "%", "a_c", "€→"],
          "bool": [True, False], "date": "2024-02-29 2024-01-31 2023-12-31 2024-03-01 1999-01-01".split(),
          "time": choices("2024-02-29 00:00:00; 2024-01-31 23:59:59.5; 2023-12-31 12:30:00; 1969-07-20 20:17:40; 2024-10-27 02:30:00; 2024-03-10 02:30:00"),
          # Around the hours that Berlin and New York skip or repeat.
          "zoned": choices("""2024-03-30 01:30:00+00; 2024-03-31 01:00:00+00; 2024-10-27 00:30:00+00; 2024-10-27 01:30:00+00; 2024-02-10 02:30:00-05
              2024-11-03 01:30:00-04; 2024-02-29 00:00:00+00; 2024-02-29 00:00:00+01; 2023-12-31 23:30:00.5+00; 1969-07-20 20:17:40+00"""),
          "span": choices("1 day; 24:00:00; 1 mon; 30 days; 00:00:00; -01:30:00; 1 year 2 mons 3 days; 36:00:00"),
          "ints": [[], [1], [1, 2], [2, 1], [1, None], [3, 3, 0]], "json": [{}, {"a": 1}, {"a": 2.5, "b": "x"}, {"a": None}, [1, "a"], {"b": {"a": 3}}]}
EXTREMES = {"smallint": [32767, -32768], "int": [2**31 - 1, -2**31], "bigint": [2**63 - 1, -2**63, 2**53 + 1], "numeric": ["NaN", "1e30", "1e-25", "Infinity"],
            "numeric(38,18)": ["9.5e19"], "float8": ["NaN", "Infinity", "-Infinity"], "real": ["NaN"]}
KINDS = ["int"] * 4 + ["num"] * 4 + ["text"] * 3 + ["float", "float", "bool", "date", "time", "zoned", "zoned", "span", "ints"]
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata"]
NORMALIZED = {"num": "trim_scale({})", "float": "({} + 0)", "span": "justify_interval({})"}
OPERATORS = ["=", "=", "<>", "<", "<=", ">", ">="]

CONDITIONAL = choices("""CASE WHEN <bool> THEN <T> ELSE <T> END; CASE WHEN <bool> THEN <T> WHEN <bool> THEN <T> END; coalesce(<T>, <T>)
    CASE <K> WHEN <K> THEN <T> ELSE <T> END; nullif(<T>, <T>); greatest(<T>, <T>); least(<T>, <T>)""")
TEMPLATES = {kind: choices(text) for kind, text in {
    "int": """<int> + <int>; <int> - <int>; <int> * <int>; <int> / nullif(<int>, 0); <int> % nullif(<int>, 0); <int> / <int>; - <int>; abs(<int>)
        <num>::int; <float>::bigint; <bool>::int; length(<text>); strpos(<text>, <text>); <date> - <date>; <int> & <int>; <int> | <int>; <int> >> 1
        cardinality(<ints>); array_length(<ints>, 1); (<ints>)[<small>]; array_position(<ints>, <small>); ascii(<text>); scale(<num>)
        gcd(<int>, 12); regexp_count(<text>, <regex>); width_bucket(<num>, 0, 10, 4); octet_length(<text>)""",
    "num": """<num> + <num>; <num> - <int>; <num> * <num>; <int> * <num>; <num> / nullif(<num>, 0); <num> / 3; <int> / <num>; <num> % nullif(<num>, 0)
        - <num>; abs(<num>); round(<num>); round(<num>, <small>); trunc(<num>, <small>); ceil(<num>); floor(<num>); sign(<num>); <int>::numeric
        <num>::numeric(12,1); <float>::numeric; sqrt(abs(<num>)); ln(abs(<num>) + 0.5); log(abs(<num>) + 2); exp(<num> % 5); power(<num>, 2)
        power(abs(<num>), 0.3); coalesce(<num>, <int>); CASE WHEN <bool> THEN <num> ELSE 0 END; div(<num>, 2); <num>::text::numeric
        extract(year FROM <date>); extract(second FROM <time>); extract(dow FROM <time>); extract(epoch FROM <span>); (<json> ->> 'a')::numeric
        extract(hour FROM <zoned>); extract(epoch FROM <zoned>); extract(timezone FROM <zoned>)""",
    "float": """<float> + <float>; <float> - <int>; <float> * <num>; <float> / nullif(<float>, 0); <int> / <float>; - <float>; abs(<float>); round(<float>)
        floor(<float>); ceil(<int>); trunc(<float>); sqrt(abs(<float>)); <int>::float8; <num>::float8; <num>::real; power(<float>, 2); sign(<float>)
        coalesce(<float>, <num>); date_part('month', <time>)""",
    "text": """<text> || <text>; <text> || <num>; <int> || <text>; <K>::text; upper(<text>); lower(<text>); initcap(<text>); btrim(<text>); ltrim(<text>, <text>)
        left(<text>, <small>); right(<text>, <small>); substr(<text>, <small>); substr(<text>, <small>, 2); replace(<text>, <text>, <text>); reverse(<text>)
        lpad(<text>, <small>, <text>); repeat(<text>, <small>); split_part(<text>, <text>, <small>); concat(<K>, <text>); concat_ws(<text>, <K>, <int>); md5(<text>)
        translate(<text>, <text>, <text>); regexp_replace(<text>, <regex>, '[\\1|\\&]', 'g'); regexp_match(<text>, <regex>)::text; substring(<text> FROM <regex>)
        regexp_split_to_array(<text>, <regex>)::text; array_to_string(<ints>, ','); string_to_array(<text>, <text>)::text; <json> ->> 'b'; <text>::char(3) || '|'
        ROW(<K>, <text>)::text; ARRAY[<num>, <int>]::text; to_jsonb(<K>)::text; format('%s %L', <K>, <text>); to_char(<time>, 'YYYY-MM-DD HH24'); to_char(<num>, '99990.99')
        to_char(<zoned>, 'IYYY-IW Dy HH24:MI OF'); <zoned>::time::text""",
    "bool": """<K> <op> <K>; <K> <op> <K>; <K> <op> <K>; <int> <op> <num>; <float> <op> <num>; <int> <op> <float>; <date> <op> <time>; <bool> AND <bool>; <bool> OR <bool>
        <bool> AND <bool>; <bool> OR <bool>; NOT <bool>; <K> IS NULL; <K> IS NOT NULL; <K> IS DISTINCT FROM <K>; <K> IS NOT DISTINCT FROM <K>; <bool> IS NOT TRUE
        <K> BETWEEN <K> AND <K>; <K> NOT BETWEEN <K> AND <K>; <K> IN (<K>, <K>); <K> IN (<constant>, <constant>, <constant>, <constant>); <K> NOT IN (<constant>, <constant>)
        <text> LIKE <text> || '%'; <text> ILIKE '%a_'; <text> NOT LIKE '%'; <text> ~ <regex>; <text> !~* <regex>; starts_with(<text>, <text>); <int> <op> ANY (<ints>)
        <int> <op> ALL (<ints>); <ints> @> <ints>; <ints> && <ints>; (<K>, <int>) <op> (<K>, <int>); <json> ? 'a'; <text>::char(3) = 'a'
        <zoned> <op> <time>; <date> <op> <zoned>; <zoned> IN (<time>, <date>); <int> BETWEEN <float> AND <num>; <float> NOT IN (<num>, <int>, <float>)
        <time> BETWEEN <date> AND <zoned>; CASE <int> WHEN <float> THEN true WHEN <int> THEN false END; <int> = ANY (ARRAY[<num>, <int>])
        <num> <op> ALL (ARRAY[<float>, <num>]); <float> <op> ANY (ARRAY[<num>, <int>]); <date> <op> ANY (ARRAY[<time>, <zoned>]); <span> <op> ALL (ARRAY[<span>, <span>])""",
    "date": "<date> + <small>; <date> - <small>; <time>::date; <zoned>::date; nullif(<date>, <time>)",
    "time": "<time> + <span>; <time> - <span>; <date> + <span>; date_trunc('month', <time>); date_trunc('week', <time>); <date>::timestamp; <zoned>::timestamp; <zoned> AT TIME ZONE <zone>",
    "zoned": """<zoned> + <span>; <zoned> - <span>; <time>::timestamptz; <date>::timestamptz; <time> AT TIME ZONE <zone>; date_trunc('hour', <zoned>); date_trunc('day', <zoned>)
        date_trunc('week', <zoned>, <zone>); date_trunc('month', <date>); date_bin('90 minutes', <zoned>, '1960-01-01'); coalesce(<zoned>, <time>); greatest(<date>, <zoned>)
        to_timestamp(<int>::int); <time>::text::timestamptz""",
    "span": "<time> - <time>; <span> + <span>; - <span>; <span> * <small>; <span> / 4; age(<time>, <time>); <zoned> - <zoned>; <zoned> - <time>; age(<zoned>, <zoned>)",
    "ints": "ARRAY[<int>::int, <small>]; <ints> || <ints>; array_append(<ints>, <int>::int); array_remove(<ints>, <small>); (<ints>)[<small>:<small>]",
    "json": "<json> -> 'b'; jsonb_build_object('a', <int>)",
}.items()}
# `@` is the place of FILTER and OVER.
AGGREGATES = [choice.split(" ", 1) for choice in choices("""int count(*)@; int count(<K>)@; int sum(<int>::int)@; num sum(<int>::bigint)@; num sum(<num>)@; num sum(<num>)@
    num avg(<int>)@; num avg(<num>)@; num var_samp(<num>)@; num stddev_pop(<int>)@; bool bool_and(<bool>)@; bool bool_or(<bool>)@; int sum(CASE WHEN <bool> THEN 1 ELSE 0 END)@
    float sum(<int>::smallint::float8 / 4)@; float avg(<int>::smallint::float8)@; span sum(<span>)@; span avg(<span>)@; int bit_xor(<int>::int)@""")]
GROUP_AGGREGATES = [choice.split(" ", 1) for choice in choices("""int count(DISTINCT <K>)@; num trim_scale(sum(DISTINCT <num>)@); num avg(DISTINCT <int>)@
    text string_agg(DISTINCT <text>, ',')@; ints array_agg(DISTINCT <int>::int)@; int percentile_disc(0.5) WITHIN GROUP (ORDER BY <int> + 0)@
    float percentile_cont(0.25) WITHIN GROUP (ORDER BY <int> + 0)@; text mode() WITHIN GROUP (ORDER BY <text>)@""")]


def normalized(value, kind):
    return NORMALIZED.get(kind, "{}").format(value)


def select_list(items):
    return ", ".join(f"{value} AS c{at}" for at, (value, _) in enumerate(items))


class Generator:
    """A scope is a list of expressions with their kinds. A form of query returns its select list as a scope, and the text after it."""

    def __init__(self, seed):
        self.rng, self.aliases = random.Random(seed), 0
        self.pick, self.has_extremes, self.tables = self.rng.choice, self.chance(0.3), {}
        for table in "rst":
            kinds = ["int", "num", "text", *self.rng.choices([*KINDS, "json"], k=self.rng.randint(2, 6))]
            self.tables[table] = [("id", "int", "int"), *((f"{kind}_{at}", kind, self.pick(TYPES[kind])) for at, kind in enumerate(kinds))]

    def chance(self, probability):
        return self.rng.random() < probability

    def some(self, make, most):
        return [make() for _ in range(self.rng.randint(1, most))]

    def changes(self, table, count):
        """Yields keys with their new rows, or None for a deletion."""
        def value(kind, declared):
            is_extreme = self.has_extremes and declared in EXTREMES and self.chance(0.15)
            return None if self.chance(0.2) else self.pick(EXTREMES[declared] if is_extreme else VALUES[kind])

        for _ in range(0 if self.chance(0.05) else count):
            key = self.rng.randrange(14)
            yield key, None if self.chance(0.2) else {name: value(*types) for name, *types in self.tables[table]} | {"id": key}

    def constant(self, kind):
        value = self.pick(VALUES[kind])
        if self.chance(0.07):
            return f"NULL::{TYPES[kind][0]}"
        if kind in ("int", "bool") or kind == "num" and "." in value:
            return f"({value})" if str(value).startswith("-") else str(value)
        text = str(value).replace("None", "null").replace("'", '"')
        return f"'{'{' + text[1:-1] + '}' if kind == 'ints' else text}'::{TYPES[kind][0]}"

    def regex(self, depth=1):
        def item():
            atom = f"({self.regex(0)})" if depth and self.chance(0.4) else self.pick(["a", "a", "b", ".", "[a-c]", r"\w", "[^a]"])
            return atom + self.pick(["", "", "", "*", "+", "?", "*?", "+?", "{1,2}"])

        return "|".join(self.some(lambda: "".join(self.some(item, 2)), 2))

    def fill(self, template, scope, depth, own=None):
        """All `<K>` and `<constant>` of a template have the same kind."""
        shared = self.kind(scope)
        special = {"op": lambda: self.pick(OPERATORS), "small": lambda: f"({self.rng.randint(-1, 3)})", "constant": lambda: self.constant(shared),
                   "zone": lambda: f"'{self.pick(ZONES)}'", "regex": lambda: f"'{self.pick(['', '', '^'])}{self.regex()}{self.pick(['', '', '$'])}'"}
        kinds = {"T": own, "K": shared}
        return re.sub(r"<(\w+)>", lambda hole: special[hole[1]]() if hole[1] in special else self.value(kinds.get(hole[1], hole[1]), scope, depth), template)

    def kind(self, scope):
        kind = self.pick(scope)[1]
        return self.pick(KINDS) if kind == "json" or self.chance(0.15) else kind

    def value(self, kind, scope, depth):
        columns = [column for column, own in scope if own == kind]
        if depth > 0 and self.chance(0.6 if columns else 0.9) or depth == 0 and kind == "bool" and not columns:
            return f"({self.fill(self.pick(CONDITIONAL if kind != 'json' and self.chance(0.2) else TEMPLATES[kind]), scope, depth - 1, kind)})"
        return self.pick(columns) if columns and self.chance(0.75) else self.constant(kind)

    def item(self, scope, depth):
        kind = self.kind(scope)
        return self.value(kind, scope, depth), kind

    def column(self, scope):
        return self.pick([column for column in scope if column[1] != "json"])

    def key(self, scope):
        """An expression that reads a column, because a constant has another meaning in GROUP BY and ORDER BY."""
        item = self.item(scope, self.pick([0, 1]))
        return item if re.search(r"x\d+\.", item[0]) else self.column(scope)

    def direction(self):
        return self.pick(["", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"])

    def alias(self):
        self.aliases += 1
        return f"x{self.aliases}"

    def table(self):
        """The first column of the scope is unique."""
        table, alias = self.pick(list(self.tables)), self.alias()
        return f"{table} {alias}", [(f"{alias}.{name}", kind) for name, kind, _ in self.tables[table]]

    def derived(self, text, kinds):
        alias = self.alias()
        return f"({text}) {alias}", [(f"{alias}.c{at}", kind) for at, kind in enumerate(kinds)]

    def relation(self, depth):
        # The optimizer treats a column that equals a constant specially.
        if self.chance(0.1):
            table, scope = self.table()
            items = [self.pick(scope[:2]), self.column(scope)]
            return self.derived(f"SELECT {select_list(items)} FROM {table} WHERE {items[0][0]} = {self.pick([1, 2])}", [kind for _, kind in items])
        return self.derived(*self.select(depth - 1)) if depth > 0 and self.chance(0.3) else self.table()

    def link(self, left, right, operators):
        pairs = [(a, b) for a, one in left for b, other in right if one == other != "json" or {one, other} in ({"int", "num"}, {"date", "zoned"})]
        return f" {self.pick(operators)} ".join(self.pick(pairs)) if pairs else "true"

    def correlated(self, outer):
        table, scope = self.table()
        condition = self.link(outer, scope, ["=", "=", "=", "<", "<>"]) if self.chance(0.7) else self.value("bool", scope, 1)
        return f"FROM {table} WHERE {condition}", scope

    def scalar(self, outer):
        source, scope = self.correlated(outer)
        is_aggregate = self.chance(0.7)
        value, kind = self.aggregate(scope) if is_aggregate else self.item(scope, 1)
        return f"(SELECT {value} AS c0 {source}{'' if is_aggregate else f' ORDER BY {scope[0][0]} LIMIT 1'})", kind

    def array(self, outer):
        source, scope = self.correlated(outer)
        return f"ARRAY(SELECT {self.value('int', scope, 0)}::int AS c0 {source} ORDER BY {self.pick([1, scope[0][0]])}{self.direction()})", "ints"

    def dependent(self, outer):
        """A subquery with one column and any number of rows."""
        source, scope = self.correlated(outer)
        (key, kind), (total, total_kind) = self.key(scope), self.aggregate(scope)
        return self.pick([self.scalar(outer), (f"(SELECT {key} AS c0 {source})", kind), (f"(SELECT DISTINCT {normalized(key, kind)} AS c0 {source})", kind),
                          (f"(SELECT {total} AS c0 {source} GROUP BY {key})", total_kind), (f"(SELECT rank() OVER (ORDER BY {key}) AS c0 {source})", "int")])

    def condition(self, scope):
        # A repeated expression makes the optimizer add a projection, in which columns of different tables can have the same name.
        if self.chance(0.1):
            value, kind = self.item(scope, 1)
            return f"({value} > {self.constant(kind)} OR {value} <= {self.constant(kind)} AND {self.value('bool', scope, 1)})"
        if self.chance(0.65):
            return self.value("bool", scope, 2)
        (source, inner), (value, kind), (scalar, scalar_kind) = self.correlated(scope), self.key(scope), self.scalar(scope)
        rows, op, negation = f"(SELECT {self.value(kind, inner, 0)} {source})", self.pick(OPERATORS), self.pick(["", "NOT "])
        if self.chance(0.25):
            rows, kind = self.dependent(scope)
            value = self.value(kind, scope, 0)
        test = self.pick([f"{negation}EXISTS {rows}", f"{value} {negation}IN {rows}", f"{value} {op} {self.pick(['ANY', 'ALL'])} {rows}",
                          f"{self.value(scalar_kind, scope, 0)} {op} {scalar}"])
        return f"({test} {self.pick(['AND', 'OR'])} {self.value('bool', scope, 1)})" if self.chance(0.3) else f"({test})"

    def merged(self):
        """A join with USING, whose sides can have different number types."""
        kinds, sides = [self.pick(["int", "num"]) for _ in range(2)], []
        for at, kind in enumerate(kinds, 1):
            table, scope = self.table()
            sides.append(f"(SELECT {self.value(kind, scope, 0)} AS c0, {scope[0][0]} AS c{at} FROM {table}) {self.alias()}")
        kind, join = max(kinds), self.pick(["INNER", "LEFT", "RIGHT", "FULL"])
        return self.derived(f"SELECT {normalized('c0', kind)} AS c0, c1, c2, sign(c0 / 4)::text AS c3 FROM {sides[0]} {join} JOIN {sides[1]} USING (c0)", [kind, "int", "int", "text"])

    def source(self, depth):
        text, scope = self.merged() if self.chance(0.1) else self.relation(depth)
        for _ in range(self.pick([0, 0, 0, 1, 1, 2])):
            if self.chance(0.15):
                rows, kind = self.dependent(scope)
                other, columns = self.derived(rows[1:-1], [kind])
                text += f" {self.pick(['', 'LEFT '])}JOIN LATERAL {other} ON true"
            else:
                (other, columns), join = self.relation(depth), self.pick(["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"])
                on = self.link(scope, columns, ["="] if join == "FULL" else ["=", "=", "=", "<", "IS NOT DISTINCT FROM"])
                text += f" {join} JOIN {other} ON {on}" + (f" AND {self.value('bool', scope + columns, 1)}" if join != "FULL" and self.chance(0.3) else "")
            scope = scope + columns
        return f"FROM {text}" + (f" WHERE {self.condition(scope)}" if self.chance(0.5) else ""), scope

    def aggregate(self, scope, window=""):
        kind, template = self.pick(AGGREGATES if window else AGGREGATES + GROUP_AGGREGATES)
        if self.chance(0.3) and (own := self.kind(scope)) != "bool":
            kind, template = own, normalized(f"{self.pick(['min', 'max'])}(<{own}>)@", own)
        elif not window and self.chance(0.1):
            value = f"{self.column(scope)[0]}::text"
            kind, template = "text", f"string_agg({self.pick(['', 'DISTINCT '])}{value}, ',' ORDER BY {value}{self.direction()})@"
        suffix = " FILTER (WHERE <bool>)" if self.chance(0.15) else ""
        return self.fill(template.replace("@", suffix + window), scope, self.pick([0, 0, 1])), kind

    def plain(self, depth):
        source, scope = self.source(depth)
        forms = [lambda: self.item(scope, 2)] * 6 + [lambda: self.scalar(scope), lambda: self.array(scope), lambda: (self.condition(scope), "bool")]
        return self.some(lambda: self.pick(forms)(), 3), source

    def grouped(self, depth):
        source, scope = self.source(depth)
        keys = list(dict(self.some(lambda: self.key(scope), 2)).items()) if self.chance(0.8) else []
        items = [(normalized(*key), key[1]) for key in keys] + self.some(lambda: self.aggregate(scope), 2)
        if keys:
            form = self.pick(["{}"] * 6 + ["ROLLUP ({})", "CUBE ({})", "GROUPING SETS ({}, ())"])
            if form != "{}":
                # PostgreSQL 15 can evaluate an expression over a member of a grouping set again from the other members.
                keys = list(dict(self.column(scope) for _ in keys).items())
                items = [(normalized(*key), key[1]) for key in keys] + [items[-1], (f"grouping({keys[0][0]})", "int")]
            source += " GROUP BY " + form.format(", ".join(key for key, _ in keys))
        # PostgreSQL merges `(a AND b) AND c` into one list, and then does not find the group key `a AND b` in it.
        operands = [(f"coalesce({value})" if kind == "bool" and re.search(" (AND|OR) ", value) else value, kind) for value, kind in items]
        return items, source + (f" HAVING {self.value('bool', operands, 1)}" if self.chance(0.2) else "")

    def windowed(self, _):
        table, scope = self.table()

        def call():
            partition = f"PARTITION BY {self.key(scope)[0]} " if self.chance(0.6) else ""
            peers = f"{partition}ORDER BY {self.key(scope)[0]}{self.direction()}"
            total, (value, kind) = f"{peers}, {scope[0][0]}", self.key(scope)
            frame = "BETWEEN " + self.pick(choices("""1 PRECEDING AND 1 FOLLOWING; 2 PRECEDING AND CURRENT ROW; CURRENT ROW AND UNBOUNDED FOLLOWING
                UNBOUNDED PRECEDING AND 1 PRECEDING; 1 FOLLOWING AND 2 FOLLOWING"""))
            if self.chance(0.5):
                windows = [partition, peers, f"{total} ROWS {frame}", f"{peers} GROUPS {frame}", f"{partition}ORDER BY {scope[1][0]}{self.direction()} RANGE {frame}"]
                return self.aggregate(scope, f" OVER ({self.pick(windows)})")
            return self.pick([(f"{self.pick(['rank', 'dense_rank'])}() OVER ({peers})", "int"), (f"{self.pick(['row_number()', 'ntile(3)'])} OVER ({total})", "int"),
                              (f"{self.pick(['percent_rank', 'cume_dist'])}() OVER ({peers})", "float"), (f"lag({value}) OVER ({total})", kind),
                              (f"array_agg({scope[0][0]}) OVER (ORDER BY {scope[0][0]}{self.direction()} ROWS {frame})", "ints"),
                              (f"lead({value}, {self.rng.randint(-1, 2)}, {self.constant(kind)}) OVER ({total})", kind),
                              (self.pick(["first_value({})", "last_value({})", "nth_value({}, 2)"]).format(value) + f" OVER ({total} ROWS {frame})", kind)])

        return [scope[0], *self.some(call, 2)], f"FROM {table}"

    def combined(self, depth):
        """DISTINCT and set operations."""
        items, source = self.plain(depth)
        (other, scope), kinds = self.source(0), [kind for _, kind in items]
        second = select_list((self.value("int" if kind == "num" and self.chance(0.2) else kind, scope, 1), kind) for kind in kinds)
        operation = self.pick(["UNION", "INTERSECT", "EXCEPT"]) + self.pick(["", " ALL"])
        first = f"{select_list(items)} {source}"
        text, scope = self.derived(f"SELECT DISTINCT {first}" if self.chance(0.25) else f"SELECT {first} {operation} SELECT {second} {other}", kinds)
        return [(normalized(*column), column[1]) for column in scope], f"FROM {text}"

    def first_rows(self, _):
        table, scope = self.table()
        (key, _), items = self.key(scope), [scope[0], self.item(scope, 1)]
        rest = f"{select_list(items)} FROM {table} ORDER BY {key}{self.direction()}, {scope[0][0]}"
        text = f"SELECT DISTINCT ON ({key}) {rest}{' LIMIT 2' * (len(rest) % 2)}" if self.chance(0.4) else \
            f"SELECT {rest} LIMIT {self.pick([0, 1, 2, 3, 4, 5, 'ALL'])} OFFSET {self.pick([0, 0, 2])}"
        text, scope = self.derived(text, [kind for _, kind in items])
        if self.chance(0.3):
            text, scope = self.derived(f"SELECT * FROM {text} ORDER BY 1, 2 LIMIT 2 OFFSET {self.pick([0, 1])}", [kind for _, kind in items])
        return scope, f"FROM {text}"

    def select(self, depth):
        items, rest = self.pick([self.plain] * 3 + [self.grouped] * 3 + [self.windowed, self.windowed, self.combined, self.first_rows])(depth)
        return f"SELECT {select_list(items)} {rest}", [kind for _, kind in items]

    def query(self):
        self.aliases = 0
        if self.chance(0.25):
            table, scope = self.table()
            text = self.fill(self.pick(TEMPLATES[self.pick(KINDS + ["bool"] * 3)]), scope, -1)
            return Query(f"SELECT {scope[0][0]}, {text} AS c0 FROM {table}", "NULL::" not in text)
        text, kinds = self.select(1)
        if kinds[0] not in NORMALIZED and self.chance(0.3):
            # The choice of the keys uses no random number, so that the recorded seeds still give the rest of their queries.
            keys = [at for at, kind in enumerate(kinds, 1) if kind not in NORMALIZED]
            first, *others = keys[len(text) % len(keys):]
            text += f" ORDER BY {first}{self.direction()}" + "".join(f", {key}" for key in others)
        return Query(text, False)
