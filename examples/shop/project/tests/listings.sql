-- A product is listed before its first order.
EXPECT (SELECT name, orders FROM listings) VALUES ('sencha', 0), ('kettle', 0);

INSERT INTO orders VALUES (1, 'ann', 'sencha', 8.50, 'open'), (2, 'bob', 'sencha', 8.50, 'open');
UPDATE products SET price = 9 WHERE name = 'sencha';
EXPECT listings VALUES ('sencha', 'Green tea', 9, 2), ('kettle', 'A steel kettle', 39.90, 0);

-- A new price does not change earlier sales.
EXPECT (SELECT sum(total) FROM sales) VALUES (17);
