-- Release 0.3 deploys this project. It omits options wherever it can, so that its definitions depend on the defaults of that release.
CREATE ROLE reader;
CREATE SCHEMA reports;

CREATE TABLE books (id int PRIMARY KEY, title text NOT NULL UNIQUE, branch text DEFAULT 'main', price numeric(8,2) CHECK (price >= 0));
CREATE INDEX books_by_branch ON books (branch);
COMMENT ON TABLE books IS 'One row for each book';
GRANT SELECT ON books TO reader;
CREATE POLICY main_branch ON books USING (branch = 'main');
ALTER TABLE books ENABLE ROW LEVEL SECURITY;

CREATE TOPIC loans;
CREATE TABLE loans (book int, at timestamptz, WATERMARK FOR at AS at - INTERVAL '5' SECOND) FROM TOPIC loans;
CREATE TOPIC shelves WITH (cleanup.policy = 'compact');
CREATE TABLE shelves (book int PRIMARY KEY, shelf text) FROM TOPIC shelves ENVELOPE UPSERT;

CREATE FUNCTION fee(days int) RETURNS int LANGUAGE javascript AS $$ return 2 * days $$;
CREATE VIEW titles AS SELECT * FROM books;
CREATE MATERIALIZED VIEW reports.loans_by_title AS SELECT title, count(*) AS loans, fee(count(*)::int) AS fees FROM loans JOIN books ON id = book GROUP BY title;
CREATE MATERIALIZED VIEW reports.loans_by_hour AS SELECT date_trunc('hour', at) AS hour, count(*) AS loans FROM loans GROUP BY 1 EMIT ON WINDOW CLOSE;
CREATE MATERIALIZED VIEW reports.recent_loans AS SELECT book FROM loans WHERE at > now() - INTERVAL '1' DAY;
CREATE MATERIALIZED VIEW reports.stock WITH (refresh = '1 day') AS SELECT count(*) AS books, now() AS at FROM books;

CREATE SINK announce FROM (
    SELECT 'book-' || key AS stream, 'Lent' AS type, jsonb_build_object('loan', value) AS data, key AS cause, "offset" AS cause_position
    FROM records('loans')
) INTO EVENTS (category = 'book');
