//! sqlx with its defaults. It prepares every statement, declares the type of each parameter, and sends and reads all
//! values in binary. It refuses a result whose type does not match the Rust type. The address is HTTP,SQL.

use std::fmt::Debug;
use std::process::ExitCode;

use clients::{equal, eventually, scenarios};
use futures::{TryStreamExt, future};
use serde_json::json;
use sqlx::postgres::types::PgInterval;
use sqlx::postgres::{PgArguments, PgDatabaseError, PgErrorPosition, PgHasArrayType};
use sqlx::query::Query;
use sqlx::types::chrono::NaiveDate;
use sqlx::types::{BigDecimal, Uuid};
use sqlx::{AssertSqlSafe, Connection, Decode, Encode, PgConnection, PgPool, Postgres, QueryBuilder, Row, Type};

fn main() -> ExitCode {
    clients::main(scenarios![types, batches, copy, cursors, cancel, refusals])
}

async fn types(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    let decimal = |text: &str| text.parse::<BigDecimal>().unwrap();
    let moment = NaiveDate::from_ymd_opt(2024, 2, 29).unwrap().and_hms_micro_opt(1, 2, 3, 4).unwrap();

    store.round_trip("boolean", true).await;
    store.round_trip("smallint", i16::MIN).await;
    store.round_trip("integer", i32::MAX).await;
    store.round_trip("bigint", i64::MIN).await;
    store.round_trip("real", 0.1_f32).await;
    store.round_trip("double precision", 1e300).await;
    store.round_trip("numeric", decimal("-12345678901234567890.123456789012")).await;
    store.round_trip("numeric(8, 2)", decimal("1.50")).await;
    store.round_trip("text", "çelik \"q\"".to_owned()).await;
    store.round_trip("varchar(9)", "a b".to_owned()).await;
    store.round_trip("char(3)", "abc".to_owned()).await;
    store.round_trip("bytea", vec![0_u8, 255]).await;
    store.round_trip("uuid", Uuid::from_u128(7)).await;
    store.round_trip("date", moment.date()).await;
    store.round_trip("time", moment.time()).await;
    store.round_trip("timestamp", moment).await;
    store.round_trip("timestamptz", moment.and_utc()).await;
    store.round_trip("interval", PgInterval { months: 14, days: -3, microseconds: 5 }).await;
    store.round_trip("json", json!({"a": [1, null]})).await;
    store.round_trip("jsonb", json!({"a": [1, null]})).await;
}

/// sqlx has no call for batches. Its documentation recommends a list of values, or one array per column.
async fn batches(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    store.run("CREATE TABLE {table} (id int PRIMARY KEY, name text)").await;
    let rows = Vec::from_iter((0..2000).map(|id| (id, (id % 7 != 0).then(|| format!("name {id}")))));
    let (listed, in_arrays) = rows.split_at(1000);

    let mut insert = QueryBuilder::new(format!("INSERT INTO {} ", store.table));
    insert.push_values(listed, |mut values, (id, name)| {
        values.push_bind(id).push_bind(name);
    });
    equal(1000, insert.build().execute(&mut store.db).await.unwrap().rows_affected(), "a list of values");

    let unnest = "INSERT INTO {table} SELECT * FROM unnest($1, $2)";
    let (ids, names): (Vec<_>, Vec<_>) = in_arrays.iter().cloned().unzip();
    let inserted = store.query(unnest).bind(ids).bind(names).execute(&mut store.db).await.unwrap();
    equal(1000, inserted.rows_affected(), "one array per column");

    refused("23505", store.query(unnest).bind([2000, 0]).bind(["new", "again"]).execute(&mut store.db).await);
    equal(rows, store.rows().await, "the rows of the successful batches");
}

async fn copy(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    store.run("CREATE TABLE {table} (id int PRIMARY KEY, name text)").await;
    let csv = "1,çelik\n2,\n3,\"a,\"\"b\"\"\n\"\n";
    let rows = vec![(1, Some("çelik".to_owned())), (2, None), (3, Some("a,\"b\"\n".to_owned()))];
    equal(3, store.copy_in("csv", csv.as_bytes()).await.unwrap(), "the number of rows");
    equal(&rows, &store.rows().await, "the rows from CSV");
    equal(csv.as_bytes(), &store.copy_out("csv").await, "the rows as CSV");

    for format in ["text", "binary"] {
        let data = store.copy_out(format).await;
        store.run("DELETE FROM {table}").await;
        equal(3, store.copy_in(format, &data).await.unwrap(), format);
        equal(&rows, &store.rows().await, format);
    }

    refused("22P02", store.copy_in("csv", b"4,new\nfive,new\n").await);
    let mut aborted = store.db.copy_in_raw(&format!("COPY {} FROM STDIN", store.table)).await.unwrap();
    aborted.send(b"6\tnew\n".as_slice()).await.unwrap();
    aborted.abort("the file cannot be read").await.unwrap();
    equal(rows, store.rows().await, "the rows after a failed and an aborted copy");
}

async fn cursors(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    store.run("CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} SELECT generate_series(1, 20000)").await;
    let select = "SELECT id FROM {table} WHERE id > $1 ORDER BY id";

    let stream = store.query(select).bind(10).fetch(&mut store.db);
    let ids: Vec<i32> = stream.map_ok(|row| row.get::<i32, _>(0)).try_collect().await.unwrap();
    assert!(ids.into_iter().eq(11..=20000), "a stream returns all rows in order");

    let mut abandoned = store.query(select).bind(0).fetch(&mut store.db);
    equal(1, abandoned.try_next().await.unwrap().unwrap().get(0), "the first row of a stream");
    drop(abandoned);
    // This call limits the portal to one row.
    equal(501, store.query(select).bind(500).fetch_one(&mut store.db).await.unwrap().get(0), "the next statement");

    let declare = store.query(&format!("DECLARE page CURSOR FOR {select}")).bind(19995);
    let mut transaction = store.db.begin().await.unwrap();
    declare.execute(&mut *transaction).await.unwrap();
    for page in [vec![19996, 19997, 19998], vec![19999, 20000], vec![]] {
        let fetched: Vec<i32> = sqlx::query_scalar("FETCH 3 FROM page").fetch_all(&mut *transaction).await.unwrap();
        equal(page, fetched, "a page of a cursor");
    }
    transaction.commit().await.unwrap();
}

/// sqlx does not send the protocol's cancel request, so an application cancels from another connection.
async fn cancel(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    let pool = PgPool::connect(&url(&address)).await.unwrap();
    let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut store.db).await.unwrap();

    let cancelling = async {
        let count =
            "SELECT count(*) FROM pg_stat_activity WHERE pid = $1 AND state = 'active' AND query LIKE '%sleep%'";
        let is_sleeping =
            || async { sqlx::query(count).bind(pid).fetch_one(&pool).await.unwrap().get::<i64, _>(0) == 1 };
        eventually("the sleep", is_sleeping).await;
        sqlx::query_scalar("SELECT pg_cancel_backend($1)").bind(pid).fetch_one(&pool).await.unwrap()
    };
    let sleeping = sqlx::raw_sql("SELECT pg_sleep(3600)").execute(&mut store.db);
    let (slept, is_cancelled) = future::join(sleeping, cancelling).await;
    equal(true, is_cancelled, "pg_cancel_backend");
    refused("57014", slept);

    store.run("SET statement_timeout = 500").await;
    refused("57014", store.query("SELECT pg_sleep($1)").bind(3600.0).execute(&mut store.db).await);
    store.run("RESET statement_timeout").await;
    equal(1, store.query("SELECT 1").fetch_one(&mut store.db).await.unwrap().get(0), "the next statement");
}

async fn refusals(address: String, name: String) {
    let mut store = Store::open(&address, name).await;
    store.run("CREATE TABLE {table} (id int PRIMARY KEY CHECK (id > 0), name text NOT NULL)").await;
    refused("42601", store.query("SELEC 1").execute(&mut store.db).await);
    refused("22012", store.query("SELECT 1 / $1").bind(0).execute(&mut store.db).await);
    refused("22P02", store.query("SELECT $1::int").bind("x").execute(&mut store.db).await);
    let missing = refused("42P01", store.query("SELECT * FROM nowhere_at_all").execute(&mut store.db).await);
    equal(Some(PgErrorPosition::Original(15)), missing.position(), "the position");

    let table = store.table.clone();
    let insert = |id: i32, name: Option<&'static str>| {
        sqlx::query(AssertSqlSafe(format!("INSERT INTO {table} VALUES ($1, $2)"))).bind(id).bind(name)
    };
    refused("23514", insert(0, Some("ann")).execute(&mut store.db).await);
    let null = refused("23502", insert(1, None).execute(&mut store.db).await);
    equal((Some(&*table), Some("name")), (null.table(), null.column()), "the column");

    let mut transaction = store.db.begin().await.unwrap();
    insert(1, Some("ann")).execute(&mut *transaction).await.unwrap();
    let mut savepoint = transaction.begin().await.unwrap();
    let duplicate = refused("23505", insert(1, Some("bob")).execute(&mut *savepoint).await);
    equal(Some(&*format!("{table}_pkey")), duplicate.constraint(), "the constraint");
    refused("25P02", insert(2, Some("bob")).execute(&mut *savepoint).await);
    savepoint.rollback().await.unwrap();
    transaction.commit().await.unwrap();
    equal(vec![(1, Some("ann".to_owned()))], store.rows().await, "the row from before the savepoint");
}

struct Store {
    db: PgConnection,
    /// A new name, which replaces `{table}` in statements.
    table: String,
}

impl Store {
    async fn open(address: &str, table: String) -> Self {
        Self { db: PgConnection::connect(&url(address)).await.unwrap(), table }
    }

    /// Checks the value, NULL and an array of both: as parameters, in columns, and in a condition.
    async fn round_trip<T>(&mut self, kind: &str, value: T)
    where
        T: for<'a> Encode<'a, Postgres> + for<'a> Decode<'a, Postgres> + Type<Postgres> + PgHasArrayType,
        T: Clone + PartialEq + Debug + Send,
    {
        let array = vec![Some(value.clone()), None];
        let want = (value.clone(), None::<T>, array.clone());
        // Daybook's own tables cannot have an array of char(n).
        let element = if kind.starts_with("char(") { "text" } else { kind };
        self.run(&format!("CREATE TABLE {{table}} (one {kind}, absent {kind}, many {element}[])")).await;

        let casts = format!("SELECT $1::{kind}, $2::{kind}, $3::{element}[]");
        for statement in [&casts, "INSERT INTO {table} VALUES ($1, $2, $3) RETURNING *"] {
            let query = self.query(statement).bind(&value).bind(None::<T>).bind(&array);
            let row =
                query.fetch_one(&mut self.db).await.unwrap_or_else(|error| panic!("{kind}: {statement}: {error}"));
            equal(&want, &(row.get(0), row.get(1), row.get(2)), &format!("{kind}: {statement}"));
        }

        // Values of type json cannot be compared, and Daybook does not support ANY for an array of jsonb.
        let select = match kind {
            "json" => self.query("SELECT * FROM {table}"),
            "jsonb" => self.query("SELECT * FROM {table} WHERE one = $1").bind(&value),
            _ => self.query("SELECT * FROM {table} WHERE one = $1 AND one = ANY($2)").bind(&value).bind(&array),
        };
        let row = select.fetch_one(&mut self.db).await.unwrap_or_else(|error| panic!("{kind}: {error}"));
        equal(want, (row.get(0), row.get(1), row.get(2)), &format!("columns of {kind}"));

        // The prepared statements of this table do not fit the columns of the next one.
        self.run("DROP TABLE {table}").await;
        self.db.clear_cached_statements().await.unwrap();
    }

    /// Sends the data in small messages, which end inside rows and characters. Returns the number of rows.
    async fn copy_in(&mut self, format: &str, data: &[u8]) -> sqlx::Result<u64> {
        let mut copy = self.db.copy_in_raw(&format!("COPY {} FROM STDIN (FORMAT {format})", self.table)).await?;
        for part in data.chunks(3) {
            copy.send(part).await?;
        }
        copy.finish().await
    }

    async fn copy_out(&mut self, format: &str) -> Vec<u8> {
        let statement = format!("COPY (SELECT * FROM {} ORDER BY id) TO STDOUT (FORMAT {format})", self.table);
        self.db.copy_out_raw(&statement).await.unwrap().map_ok(Vec::from).try_concat().await.unwrap()
    }

    async fn rows(&mut self) -> Vec<(i32, Option<String>)> {
        let select = self.query("SELECT id, name FROM {table} ORDER BY id");
        select.fetch_all(&mut self.db).await.unwrap().iter().map(|row| (row.get(0), row.get(1))).collect()
    }

    async fn run(&mut self, statements: &str) {
        let text = AssertSqlSafe(statements.replace("{table}", &self.table));
        sqlx::raw_sql(text).execute(&mut self.db).await.unwrap_or_else(|error| panic!("{statements}: {error}"));
    }

    fn query(&self, statement: &str) -> Query<'static, Postgres, PgArguments> {
        sqlx::query(AssertSqlSafe(statement.replace("{table}", &self.table)))
    }
}

fn url(address: &str) -> String {
    let (_http, sql) = address.split_once(',').expect("the address is HTTP,SQL");
    format!("postgresql://ann@{sql}/daybook")
}

#[track_caller]
fn refused<T: Debug>(sqlstate: &str, result: sqlx::Result<T>) -> Box<PgDatabaseError> {
    let Err(sqlx::Error::Database(error)) = result else { panic!("want {sqlstate}, got {result:?}") };
    let error = error.downcast::<PgDatabaseError>();
    equal(sqlstate, error.code(), error.message());
    error
}
