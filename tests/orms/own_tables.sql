-- Definitions that both Daybook and PostgreSQL accept. The names of the views sort before those of their inputs.
CREATE SCHEMA stock;
CREATE TABLE stock.items (
    id serial PRIMARY KEY,
    number bigint GENERATED ALWAYS AS IDENTITY (START WITH 5 INCREMENT BY 2),
    name varchar(20) NOT NULL DEFAULT 'new' UNIQUE,
    price numeric(6, 2) CONSTRAINT positive CHECK (price > 0),
    tags text[],
    added timestamptz DEFAULT now()
);
CREATE INDEX by_price ON stock.items (price, number);
COMMENT ON TABLE stock.items IS 'What we sell';
COMMENT ON COLUMN stock.items.price IS 'Without tax';

CREATE TABLE "OrderLine" ("orderId" uuid, line smallint, "itemId" int NOT NULL, details jsonb, PRIMARY KEY (line, "orderId"));
CREATE VIEW stock.first_lines AS SELECT "itemId", name FROM "OrderLine" JOIN stock.items ON id = "itemId" WHERE line = 1;
CREATE VIEW stock.all_names AS SELECT name FROM stock.first_lines;
CREATE MATERIALIZED VIEW stock.cheap AS SELECT price FROM stock.items WHERE price < 5;
