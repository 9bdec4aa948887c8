-- A small shop that whole_database.py uses when it has no copy of Pagila. It has what makes that database difficult: RESTRICT, a
-- unique column in a referenced table, foreign keys on partitions, a trigger, own types, and sequences that no column owns.
CREATE TYPE condition AS ENUM ('new', 'worn');
CREATE DOMAIN shelf AS int CHECK (VALUE > 0);
CREATE SEQUENCE rental_numbers;

CREATE TABLE store (store_id int PRIMARY KEY, manager_staff_id int NOT NULL UNIQUE, changed timestamptz);
CREATE TABLE customer (customer_id serial PRIMARY KEY, store_id int NOT NULL REFERENCES store ON UPDATE CASCADE ON DELETE RESTRICT, email text);
CREATE TABLE inventory (inventory_id int PRIMARY KEY, condition condition, shelf shelf, words tsvector, labels text[]);
CREATE TABLE rental (
    rental_id int PRIMARY KEY DEFAULT nextval('rental_numbers'),
    rental_date timestamptz NOT NULL,
    inventory_id int NOT NULL REFERENCES inventory ON DELETE RESTRICT,
    customer_id int NOT NULL REFERENCES customer ON DELETE RESTRICT,
    staff_id int
);
CREATE TABLE payment (
    payment_id int GENERATED ALWAYS AS IDENTITY,
    payment_date timestamptz,
    rental_id int,
    customer_id int,
    staff_id int,
    amount numeric(5, 2),
    PRIMARY KEY (payment_id, payment_date)
) PARTITION BY RANGE (payment_date);
CREATE TABLE payment_early PARTITION OF payment (FOREIGN KEY (rental_id) REFERENCES rental) FOR VALUES FROM (MINVALUE) TO ('2022-04-01');
CREATE TABLE payment_late PARTITION OF payment (FOREIGN KEY (rental_id) REFERENCES rental) DEFAULT;

CREATE FUNCTION note_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.changed = clock_timestamp(); RETURN NEW; END';
CREATE TRIGGER note_change BEFORE UPDATE ON store FOR EACH ROW EXECUTE FUNCTION note_change();

INSERT INTO store VALUES (1, 1), (2, 2);
INSERT INTO customer (store_id) SELECT 1 + n % 2 FROM generate_series(1, 300) n;
INSERT INTO inventory SELECT n, 'worn', n, to_tsvector('simple', 'item ' || n), '{a,"b c"}' FROM generate_series(1, 300) n;
INSERT INTO rental (rental_date, inventory_id, customer_id) SELECT now(), n, n FROM generate_series(1, 300) n;
INSERT INTO payment (payment_date, rental_id, amount) SELECT date '2022-02-01' + n, n, 2.5 FROM generate_series(1, 300) n;
