//! Types that are captured as text compare as in PostgreSQL, or the comparison is refused.

use tokio_postgres::error::SqlState;

use crate::capture::harness::{Pair, rows, try_rows};

const SETUP: &str = "CREATE EXTENSION citext; CREATE TYPE level AS ENUM ('low', 'it''s fine', 'high'); CREATE DOMAIN price AS money;
    CREATE TABLE t (id int PRIMARY KEY, code char(4), level level, login citext, price price, word text, host inet, levels level[]);
    INSERT INTO t VALUES (1, 'en', 'low', 'Admin', 5, 'admin', '9.0.0.1', '{high,low}'), (2, 'de', 'high', 'admin', 1500, 'de', '10.0.0.1', '{low}'),
        (3, 'en', 'it''s fine', 'Zoe', -20.5, 'en ', NULL, '{}'), (4, NULL, NULL, 'bob', NULL, NULL, NULL, NULL)";

/// `@` is each column, and `?` a constant for it.
const OF_EACH_TYPE: &[&str] = &[
    "SELECT id, @, @ = ?, @ <> ?, @ >= ?, ? > @, @ BETWEEN ? AND ?, @ IN (?, NULL), @ IS DISTINCT FROM ? FROM t ORDER BY id",
    "SELECT id FROM t WHERE @ = ? ORDER BY id",
    "SELECT id FROM t ORDER BY @ DESC, id LIMIT 3",
    "SELECT id FROM (SELECT id, @::text AS x FROM t) s ORDER BY x COLLATE \"C\", id",
    "SELECT count(*), min(id) FROM t GROUP BY @ ORDER BY @",
    "SELECT count(*), min(id) FROM t GROUP BY ROLLUP (@) ORDER BY @, 1",
    "SELECT lower(min(@)::text), max(@), max(@) > ?, count(DISTINCT @), array_agg(id ORDER BY @, id) FROM t",
    "SELECT @ > ALL (SELECT @ FROM t WHERE id = 1) FROM t ORDER BY id",
    "SELECT DISTINCT ON (@) id FROM t ORDER BY @, id",
    "SELECT rank() OVER (ORDER BY @), count(*) OVER (PARTITION BY @), lag(@) OVER (ORDER BY id) <= ? FROM t ORDER BY id",
    "SELECT a.id, b.id FROM t a JOIN t b USING (@) ORDER BY 1, 2",
    "SELECT id FROM t WHERE @ IN (SELECT @ FROM t WHERE id = 1) OR @ > (SELECT @ FROM t WHERE id = 3) ORDER BY id",
    "SELECT (SELECT count(*) FROM t b WHERE b.@ < a.@) FROM t a ORDER BY id",
    "SELECT coalesce(@, ?) <= ?, CASE @ WHEN ? THEN 1 END, CASE WHEN id > 1 THEN @ END > ?, (@, id) > (?, 1) FROM t ORDER BY id",
    "SELECT x > ? FROM (SELECT @ AS x FROM t UNION SELECT ?) s ORDER BY x",
    "SELECT count(*) FROM (SELECT @ FROM t EXCEPT SELECT @ FROM t WHERE id = 1) s",
    "SELECT percentile_disc(1) WITHIN GROUP (ORDER BY @), json_agg(@ ORDER BY id)::jsonb FROM t",
];
const OTHERS: &[&str] = &[
    "SELECT login = word, code = word, login LIKE 'a%', code LIKE 'en', code || '.', length(code), concat(code, '.') FROM t ORDER BY id",
    "SELECT sum(price::numeric), string_agg(code, ',' ORDER BY id) FROM t",
    "SELECT levels[1] > 'low', 'low' = ANY (levels), level = ANY (levels), cardinality(levels), host = '9.0.0.1' FROM t ORDER BY id",
    "SELECT x FROM t, unnest(levels) x ORDER BY x",
    "SELECT id, host < '9.9.9.9', greatest(level, 'low') FROM t ORDER BY host, id",
    "SELECT DISTINCT level FROM t ORDER BY level",
    "SELECT array_agg(DISTINCT level ORDER BY level) FROM t",
    "SELECT row_to_json(t)::jsonb FROM t ORDER BY id",
];
const REFUSED: &[&str] =
    &["SELECT login ~ 'A' FROM t", "SELECT position('A' IN login) FROM t", "SELECT level > ANY (levels) FROM t"];

#[tokio::test(flavor = "multi_thread")]
async fn queries_and_views_compare_as_postgres_does() {
    let pair = Pair::start(SETUP, "").await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;

    let types = [("code", "'en '"), ("level", "'it''s fine'"), ("login", "'ADMIN'"), ("price", "'4.995'")];
    let queries =
        OF_EACH_TYPE.iter().flat_map(|sql| types.map(|(column, value)| sql.replace('@', column).replace('?', value)));
    let mut wrong = Vec::new();
    for sql in queries.chain(OTHERS.iter().map(ToString::to_string)) {
        let found = try_rows(&pair.here, &sql).await;
        let expected = rows(&pair.there, &sql).await;
        if found.as_ref().ok() != Some(&expected) {
            wrong.push(format!("{sql}: {found:?}, expected {expected:?}"));
        }
    }
    for sql in REFUSED {
        let found = try_rows(&pair.here, sql).await;
        if !found.as_ref().is_err_and(|error| error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED)) {
            wrong.push(format!("{sql}: {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let with_parameters = "SELECT id FROM t WHERE login = $1 AND level > $2 AND code = ANY ($3)";
    assert_eq!(
        pair.here.query_one(with_parameters, &[&"ADMIN", &"low", &vec!["de"]]).await.unwrap().get::<_, i32>(0),
        2
    );

    pair.on_both("CREATE MATERIALIZED VIEW logins AS SELECT login, count(*) n, max(price) price FROM t GROUP BY login")
        .await;
    pair.on_both("CREATE MATERIALIZED VIEW levels AS SELECT level, count(*) n FROM t WHERE code = 'en' GROUP BY level")
        .await;
    pair.agree("SELECT level, n FROM levels WHERE n < (SELECT max(n) FROM logins)").await;
    let directories = pair.view_directories();
    pair.change("ALTER TYPE level ADD VALUE 'none' BEFORE 'low'").await;
    pair.change("INSERT INTO t VALUES (5, 'en', 'none', 'ZOE', 3); DELETE FROM t WHERE id = 2").await;
    pair.agree("SELECT min(level) FROM t").await;
    pair.agree("SELECT n, price FROM logins WHERE login = 'zoe'").await;
    pair.agree("SELECT n FROM logins WHERE price < '10'").await;
    pair.agree("SELECT * FROM levels").await;
    pair.agree("SELECT min(level) FROM levels").await;
    assert_eq!(pair.view_directories(), directories, "a new label rebuilds no view");
}
