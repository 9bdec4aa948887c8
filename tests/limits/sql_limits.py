"""The limits of SQL statements, definitions, transactions and values."""

from limit import Client, Section, listed, nested

query = Section("Queries")
definition = Section("Tables, views and functions")
transaction = Section("Sessions and transactions")
value = Section("Values and calls of functions")


@query("Size of a text, without its parameters", "sql/session/context/options.rs:TEXT_BYTES_MAX")
def text_bytes(client: Client, count: int) -> None:
    client.sql(f"{'SELECT 1 --':x<{count}}")


@query("Statements in one text", "sql/statement/lib.rs:STATEMENTS_MAX")
def statements(client: Client, count: int) -> None:
    client.sql(listed("SET application_name = 'a'", count, "; "))


@query("Columns of a result, of `GROUP BY` or of `ORDER BY`", "sql/statement/size_limits.rs:LIST_COLUMNS_MAX")
def result_columns(client: Client, count: int) -> None:
    client.sql(f"SELECT {listed('# AS c#', count)}")


@query("Elements of `CUBE`", "sql/query/rewrite/invalid.rs:CUBE_ELEMENTS_MAX")
def cube_elements(client: Client, count: int) -> None:
    client.sql(f"SELECT count(*) FROM (SELECT {listed('# AS c#', count)}) one GROUP BY CUBE ({listed('c#', count)})")


@query("Grouping sets", "sql/query/rewrite/invalid.rs:GROUPING_SETS_MAX")
def grouping_sets(client: Client, count: int) -> None:
    sets = (", ".join(f"c{bit}" for bit in range(13) if number >> bit & 1) for number in range(count))
    client.sql(f"SELECT count(*) FROM (SELECT {listed('# AS c#', 13)}) one GROUP BY GROUPING SETS ({', '.join(f'({each})' for each in sets)})")


@query("Levels of parentheses, calls and subqueries, of which the statement itself takes four", "sql/query/parse.rs:NESTING_MAX", margin=4)
def nesting(client: Client, count: int) -> None:
    client.sql(f"SELECT {nested('abs(@)', '1', count)}")


@query("Levels of casts and arrays", "sql/query/rewrite.rs:TYPED_MAX")
def nested_casts(client: Client, count: int) -> None:
    client.sql("SELECT 1" + "::int" * count)


@query("Subexpressions of nested `coalesce` or `BETWEEN`; each level doubles them, so about 15 levels fit", "sql/query/typing/repeated.rs:DOUBLED_PARTS_MAX",
       margin=100_000, is_slow=True)
def nested_choices(client: Client, count: int) -> None:
    client.sql(f"SELECT {nested('coalesce(@, #)', 'i', (count // 3).bit_length())} FROM generate_series(1::bigint, 2) i")


@query("Operators in a row, as in `a + b + c`", "sql/query/parse/operator_chains.rs:OPERATORS_MAX", is_slow=True)
def operators(client: Client, count: int) -> None:
    client.sql("SELECT i" + " + i" * count + " FROM generate_series(1, 2) i")


@query("`AND` and `OR` in a row", "sql/query/parse/operator_chains.rs:CONDITIONS_MAX")
def conditions(client: Client, count: int) -> None:
    client.sql(f"SELECT i FROM generate_series(1, 2) i WHERE {listed('i > #', count + 1, ' OR ')}")


@query("`UNION`, `EXCEPT` and `INTERSECT` in a row", "sql/query/parse/operator_chains.rs:SETS_MAX")
def set_operations(client: Client, count: int) -> None:
    client.sql(listed("SELECT #", count + 1, " UNION ALL "))


@query("Relations that a query reads; one of `WITH` counts at each use", "sql/query/rewrite.rs:RELATIONS_MAX")
def relations(client: Client, count: int) -> None:
    parts = [listed("SELECT id FROM t", min(100, count - first), " UNION ALL ") for first in range(0, count, 100)]
    client.sql("CREATE TABLE t (id int)", " UNION ALL ".join(f"({part})" for part in parts))


@query("Columns of all relations in one `FROM`", "sql/query/rewrite/scopes/joins.rs:JOINED_COLUMNS_MAX", is_slow=True)
def joined_columns(client: Client, count: int) -> None:
    widths = [min(1000, count - first) for first in range(0, count, 1000)]
    tables = [f"CREATE TABLE t{number} ({listed('c# int', width)})" for number, width in enumerate(widths)]
    client.sql(*tables, f"SELECT count(*) FROM {listed('t#', len(widths))}")


@query("Clauses of `MERGE`", "sql/statement/merge.rs:CLAUSES_MAX")
def merge_clauses(client: Client, count: int) -> None:
    clauses = listed("WHEN MATCHED AND s.id = # THEN DELETE", count, " ")
    client.sql("CREATE TABLE t (id int PRIMARY KEY)", f"MERGE INTO t USING (SELECT 1 AS id) s ON t.id = s.id {clauses}")


@query("Rows of a result over HTTP", "protocol/sql_api/http/query.rs:ROWS_MAX")
def rows_over_http(client: Client, count: int) -> None:
    client.http("POST", "/sql", {"query": "SELECT * FROM generate_series(1, 20000)", "limit": count})


@definition("Size of a new name", "sql/statement/size_limits.rs:NAME_BYTES_MAX")
def name_bytes(client: Client, count: int) -> None:
    name = "n" * count
    client.sql(f"CREATE TABLE {name} ({name} int PRIMARY KEY)", f"INSERT INTO {name} VALUES (1)", f"SELECT {name} FROM {name}")


@definition("Size of the name of a connection", "sql/connector_statements/options/connection.rs:NAME_BYTES_MAX")
def connection_name(client: Client, count: int) -> None:
    client.sql(f"CREATE CONNECTION {client.name:n<{count}} TO POSTGRES (connection = 'postgresql://app@127.0.0.1:1/app')")


@definition("Columns of a table", "sql/table/parse.rs:COLUMNS_MAX")
def table_columns(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t ({listed('c# int', count)}, PRIMARY KEY (c0))", "INSERT INTO t (c0) VALUES (1)", "UPDATE t SET c1 = 2 RETURNING *")


@definition("Identity columns of a table", "sql/table/parse/check.rs:IDENTITY_COLUMNS_MAX")
def identity_columns(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t ({listed('c# int GENERATED ALWAYS AS IDENTITY', count)})", "INSERT INTO t DEFAULT VALUES")


@definition("`CHECK` constraints of a table", "sql/table/parse/constraints.rs:CHECKS_MAX")
def checks(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (id int, {listed('CHECK (id <> #)', count)})", "INSERT INTO t VALUES (-1)")


@definition("`UNIQUE` constraints of a table", "sql/table/parse/constraints.rs:UNIQUE_MAX")
def unique_constraints(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (id int PRIMARY KEY, {listed('c# int UNIQUE', count)})", "INSERT INTO t (id) VALUES (1)")


@definition("Partitions of the topic of `CREATE TABLE`", "sql/table/parse/own_topic.rs:PARTITIONS_MAX")
def table_partitions(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (id int) WITH (partitions = {count})", "DROP TABLE t")


@definition("Indexes of a table or view", "sql/view/set/draft/alter.rs:INDEXES_PER_VIEW_MAX")
def indexes(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (id int PRIMARY KEY, {listed('c# int', count)})", listed("CREATE INDEX ON t (c#)", count, "; "))


@definition("Columns of an index", "sql/session/execute/index.rs:PARTS_MAX")
def index_columns(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (id int PRIMARY KEY, {listed('c# int', count)})", f"CREATE INDEX ON t ({listed('c#', count)})")


@definition("Size of an expression in an index", "sql/statement/index_parts.rs:EXPRESSION_BYTES_MAX", margin=32)
def index_expression(client: Client, count: int) -> None:
    client.sql("CREATE TABLE t (id int PRIMARY KEY, name text)", f"CREATE INDEX ON t ((name || '{'x' * (count - 10)}'))")


@definition("Levels of plain views", "sql/query/bind/provider.rs:VIEW_DEPTH_MAX")
def nested_views(client: Client, count: int) -> None:
    views = [f"CREATE VIEW v{level + 1} AS SELECT id FROM v{level}" for level in range(count)]
    client.sql("CREATE TABLE v0 (id int)", *views, f"SELECT * FROM v{count}")


@definition("Comparisons with `now()` under `OR` in one condition of a view", "sql/dataflow/compile/clock.rs:NESTED_MAX")
def clock_comparisons(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t ({listed('at# timestamptz', count)})", f"CREATE MATERIALIZED VIEW v AS SELECT at0 FROM t WHERE {listed('at# < now()', count, ' OR ')}")


@definition("Parameters of a function", "sql/query/parse/create_function.rs:PARAMETERS_MAX")
def function_parameters(client: Client, count: int) -> None:
    client.sql(f"CREATE FUNCTION f({listed('p# int', count)}) RETURNS int RETURN p0", f"SELECT f({listed('#', count)})")


@definition("Levels of functions that call functions", "sql/query/user_functions.rs:DEPTH_MAX")
def nested_functions(client: Client, count: int) -> None:
    functions = [f"CREATE FUNCTION f{level + 1}(n int) RETURNS int RETURN f{level}(n)" for level in range(1, count)]
    client.sql("CREATE FUNCTION f1(n int) RETURNS int RETURN n", *functions, f"SELECT f{count}(1)")


@definition("Size of the code of a function in JavaScript", "sql/query/parse/create_function.rs:CODE_BYTES_MAX")
def function_code(client: Client, count: int) -> None:
    client.sql(f"CREATE FUNCTION f() RETURNS int LANGUAGE javascript AS $${'return 1 //':x<{count}}$$", "SELECT f()")


@transaction("Savepoints", "sql/session/execute/transaction.rs:SAVEPOINTS_MAX")
def savepoints(client: Client, count: int) -> None:
    client.sql("BEGIN", listed("SAVEPOINT s#", count, "; "))


@transaction("Open cursors", "sql/session/execute/cursor.rs:CURSORS_MAX")
def cursors(client: Client, count: int) -> None:
    client.sql("BEGIN", listed("DECLARE c# CURSOR FOR SELECT 1", count, "; "))


@transaction("Statements of `PREPARE`", "sql/session/execute/prepared_statements.rs:PREPARED_MAX", is_slow=True)
def prepared_statements(client: Client, count: int) -> None:
    client.sql(*(f"PREPARE p{number} AS SELECT 1" for number in range(count)))


@transaction("Size of all settings of a session", "sql/session/context/settings.rs:BYTES_MAX", margin=2048)
def settings(client: Client, count: int) -> None:
    client.sql(f"SET app.note = '{'x' * count}'")


@transaction("Advisory locks of a session", "state/state/apply/advisory_locks.rs:LOCKS_OF_HOLDER_MAX")
def advisory_locks(client: Client, count: int) -> None:
    client.sql(*(f"SELECT pg_advisory_lock({count * 1000 + number})" for number in range(count)))


@transaction("Changed definitions in a transaction", "sql/session/execute/pending.rs:CHANGES_MAX", is_slow=True)
def changed_definitions(client: Client, count: int) -> None:
    client.sql("BEGIN", listed("CREATE VIEW v# AS SELECT 1 AS one", count, "; "), "ROLLBACK")


@transaction("Size of the definitions that a transaction changes", "sql/session/execute/pending/validate.rs:TEXT_BYTES_MAX", margin=16384)
def definition_bytes(client: Client, count: int) -> None:
    client.sql("BEGIN", *(f"CREATE VIEW v{number} AS SELECT '{'x' * (count // 32)}' AS text" for number in range(32)), "COMMIT")


@transaction("Changes of access rules and roles in one text", "sql/session/execute/grant.rs:GRANTS_MAX")
def grants(client: Client, count: int) -> None:
    client.sql(f"CREATE ROLE {client.name}", listed(f"GRANT READ ON TOPIC t# TO {client.name}", count, "; "))


@transaction("Rows that a transaction locks with `FOR UPDATE`", "sql/table/write/locks.rs:LOCKED_ROWS_MAX", is_slow=True)
def locked_rows(client: Client, count: int) -> None:
    client.sql("CREATE TABLE t (id int PRIMARY KEY)", f"INSERT INTO t SELECT * FROM generate_series(1, {count})", "BEGIN", "SELECT id FROM t FOR UPDATE")


@transaction("Size of a written row, if `max.message.bytes` of its topic allows it", "sql/table/write/writes.rs:ROW_BYTES_MAX", margin=1024)
def row_bytes(client: Client, count: int) -> None:
    client.sql('CREATE TABLE t (body text) WITH ("max.message.bytes" = 100000000)', f"INSERT INTO t VALUES (repeat('x', {count}))")


@value("Levels of `json` and `jsonb`", "sql/value/jsonb.rs:JSON_NESTING_MAX")
def json_levels(client: Client, count: int) -> None:
    client.sql(f"SELECT '{'[' * count}{']' * count}'::jsonb")


@value("Operands and steps of a JSON path", "sql/function/json/path/syntax.rs:PARTS_MAX", margin=2)
def json_path(client: Client, count: int) -> None:
    client.sql(f"SELECT jsonb_path_exists('{{}}', '${'.a' * count}')")


@value("Size of a pattern of `LIKE` or a regular expression", "sql/function/work_limit.rs:PATTERN_BYTES_MAX")
def pattern(client: Client, count: int) -> None:
    client.sql(f"SELECT 'a' LIKE '{'x' * count}'")


@value("Levels of groups in a regular expression", "sql/function/regexp/syntax.rs:DEPTH_MAX")
def pattern_levels(client: Client, count: int) -> None:
    client.sql(f"SELECT 'a' ~ '{nested('(@)', 'a', count)}'")


@value("The bytes of a text times those of its pattern, also for `levenshtein` and `trim`", "sql/function/work_limit.rs:PRODUCT_MAX", margin=2048)
def product_of_lengths(client: Client, count: int) -> None:
    client.sql(f"SELECT repeat('a', {count // 1024}) LIKE repeat('b', 1024)")


@value("Size of the results of `repeat`, `lpad`, `replace` and similar functions for one batch of up to 8,192 rows", "sql/function/lengths.rs:REPEATED_BYTES_MAX",
       margin=1024, is_slow=True)
def repeated_bytes(client: Client, count: int) -> None:
    client.sql(f"SELECT octet_length(repeat(repeat('x', 1024), i)) FROM generate_series({count // 1024}, {count // 1024}) i")


@value("Size of a result of `format`", "sql/function/strings.rs:FORMATTED_BYTES_MAX", is_slow=True)
def formatted_bytes(client: Client, count: int) -> None:
    client.sql(f"SELECT octet_length(format('%' || i || 's', 'x')) FROM generate_series({count}, {count}) i")


@value("Centroids of `approx_percentile_cont`", "sql/query/rewrite/invalid.rs:CENTROIDS_MAX")
def centroids(client: Client, count: int) -> None:
    client.sql(f"SELECT approx_percentile_cont(0.5, {count}) WITHIN GROUP (ORDER BY i) FROM generate_series(1, 10) i")


@value("The argument of `factorial`", "sql/function/numeric.rs:FACTORIAL_MAX", is_slow=True)
def factorial(client: Client, count: int) -> None:
    client.sql(f"SELECT factorial({count}) > 0")


@value("Rows of a series of times", "sql/function/time/arithmetic.rs:SERIES_ROWS_MAX", is_slow=True)
def series_of_times(client: Client, count: int) -> None:
    start = "timestamptz '2000-01-01'"
    client.sql(f"SELECT count(*) FROM generate_series({start}, {start} + interval '{count - 1} seconds', interval '1 second')")


@value("Windows of `HOP` that one row is in", "sql/function/tumble_hop.rs:WINDOWS_MAX")
def hopping_windows(client: Client, count: int) -> None:
    client.sql("CREATE TABLE t (at timestamptz)", "INSERT INTO t VALUES (now())",
               f"SELECT count(*) FROM HOP(t, at, interval '1 second', interval '{count} seconds')")


@value("Lexemes and operators of a `tsquery`", "sql/search/query.rs:QUERY_PARTS_MAX", margin=2)
def search_parts(client: Client, count: int) -> None:
    client.sql(f"SELECT ts_rank_cd('w1:1', wanted), 'w1:1'::tsvector @@ wanted FROM plainto_tsquery('{listed('w#', (count + 1) // 2, ' ')}') wanted")


@value("Dimensions of a column of the type `vector`", "sql/value/captured_type/vector.rs:VECTOR_DIMENSIONS_MAX")
def vector_dimensions(client: Client, count: int) -> None:
    client.sql(f"CREATE TABLE t (v vector({count}))", f"INSERT INTO t VALUES ('[{listed('#', count, ',')}]')", "SELECT v <-> v FROM t")
