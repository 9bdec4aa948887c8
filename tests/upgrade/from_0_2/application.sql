CREATE SCHEMA bank;

CREATE TABLE accounts (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL UNIQUE, balance numeric(10,2) DEFAULT 0 CHECK (balance >= 0), note text,
    opened date, profile jsonb, tags text[]
) WITH (retain = '1 day');

COMMENT ON COLUMN accounts.balance IS 'in euros';

CREATE INDEX by_balance ON accounts (balance);

CREATE INDEX by_city ON accounts ((profile ->> 'city'));

ALTER TABLE accounts DROP COLUMN note;

ALTER TABLE accounts ADD COLUMN region text;

CREATE TABLE bank.rates (currency text, day date, rate double precision, PRIMARY KEY (currency, day)) FORMAT AVRO;

CREATE TABLE notes (line text, pages int);

CREATE TABLE stock (item text, units int) FROM TOPIC stock ENVELOPE UPSERT;

CREATE TABLE changes (id int PRIMARY KEY, amount int) FROM TOPIC changes ENVELOPE DEBEZIUM;

CREATE TABLE sales (
    item text PATH '$.line.item', units int, divisor int, at timestamptz, WATERMARK FOR at AS at - INTERVAL '1' MINUTE
) FROM TOPIC sales;

CREATE FUNCTION book(balance int, kind text, amount int) RETURNS int RETURN CASE kind WHEN 'Paid' THEN balance + amount ELSE balance - amount END;

CREATE AGGREGATE booked(text, int) (SFUNC = book, STYPE = int, INITCOND = '0');

CREATE VIEW big_sales AS SELECT * FROM sales WHERE units > 1;

CREATE MATERIALIZED VIEW assets WITH (retain = '1 day') AS SELECT region, count(*) AS accounts, sum(balance) AS total, avg(balance) AS mean FROM accounts GROUP BY region;

CREATE MATERIALIZED VIEW sold WITH (topic = 'sold') AS SELECT item, sum(units) AS units, max(at) AS last, count(DISTINCT units) AS sizes FROM sales GROUP BY item;

CREATE INDEX by_units ON sold (units);

CREATE MATERIALIZED VIEW remaining AS SELECT item, stock.units - coalesce(sold.units, 0) AS units FROM stock LEFT JOIN sold USING (item);

CREATE MATERIALIZED VIEW stocked_sales AS SELECT item, at, stock.units FROM big_sales JOIN stock USING (item);

CREATE MATERIALIZED VIEW hourly AS SELECT window_start, sum(units) AS units FROM TUMBLE(sales, at, INTERVAL '1' HOUR) GROUP BY window_start EMIT ON WINDOW CLOSE;

CREATE MATERIALIZED VIEW shares WITH (on_error = 'skip') AS SELECT item, sum(units / divisor) AS share FROM sales GROUP BY item;

CREATE MATERIALIZED VIEW inverse_stock AS SELECT item, 100 / units AS inverse FROM stock;

CREATE MATERIALIZED VIEW spread AS SELECT stddev(units)::numeric(10,4) AS deviation, string_agg(item, ',' ORDER BY at) AS items, bool_or(units > 4) AS has_large FROM sales;

CREATE MATERIALIZED VIEW ranked AS SELECT item, at, rank() OVER (PARTITION BY item ORDER BY units DESC) AS place, lag(units) OVER (PARTITION BY item ORDER BY at) FROM sales;

CREATE MATERIALIZED VIEW unsold AS SELECT item FROM stock EXCEPT SELECT item FROM sales;

CREATE MATERIALIZED VIEW known_items AS SELECT item FROM stock UNION SELECT item FROM sales;

CREATE MATERIALIZED VIEW above_mean AS SELECT item, at FROM sales WHERE units > (SELECT avg(units) FROM sales);

CREATE MATERIALIZED VIEW rich AS SELECT name FROM accounts WHERE balance > (SELECT avg(balance) FROM accounts);

CREATE MATERIALIZED VIEW wallets AS SELECT stream, booked(type, (data ->> 'amount')::int ORDER BY version) AS balance FROM events('wallet') GROUP BY stream;

CREATE MATERIALIZED VIEW pages AS SELECT sum(pages) AS pages FROM notes;

CREATE MATERIALIZED VIEW replaced AS SELECT count(*) AS sales FROM sales;

CREATE OR REPLACE MATERIALIZED VIEW replaced AS SELECT count(*) AS sales, min(at) AS first FROM sales;

ALTER TABLE notes RENAME TO bank_notes;

CREATE SINK large FROM (SELECT item, units FROM sales WHERE units > 1) INTO TOPIC (topic = 'large');

CREATE SINK account_changes FROM accounts INTO TOPIC (topic = 'account-changes', mode = 'changelog');

CREATE SINK closed_hours FROM hourly INTO TOPIC (topic = 'closed-hours', mode = 'append');

CREATE SINK remaining_items FROM remaining INTO TOPIC (topic = 'remaining-items', key = 'item');

CREATE SINK account_holders FROM accounts INTO TOPIC (topic = 'account-holders', key = 'name');

CREATE USER ann PASSWORD 'password-of-the-tests';

GRANT SELECT ON accounts TO ann;

ALTER TABLE accounts ENABLE ROW LEVEL SECURITY;

CREATE POLICY own_account ON accounts USING (name = current_user)
