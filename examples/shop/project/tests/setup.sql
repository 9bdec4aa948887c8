-- A test has no database, so these tables take the place of the captured ones.
CREATE TABLE products (name text PRIMARY KEY, description text NOT NULL, price numeric(10,2) NOT NULL);
CREATE TABLE orders (id bigint PRIMARY KEY, customer text NOT NULL, product text NOT NULL, total numeric(10,2) NOT NULL, status text NOT NULL);

INSERT INTO products VALUES ('sencha', 'Green tea', 8.50), ('kettle', 'A steel kettle', 39.90);
