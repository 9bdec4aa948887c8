INSERT INTO orders VALUES (1, 'ann', 'sencha', 8.50, 'paid'), (2, 'ann', 'kettle', 39.90, 'open'), (3, 'bob', 'sencha', 8.50, 'open');
EXPECT accounts VALUES ('ann', 2, 48.40), ('bob', 1, 8.50);

-- A customer who cancels the only order has no account page.
DELETE FROM orders WHERE id = 3;
EXPECT (SELECT * FROM accounts WHERE customer = 'bob') EMPTY;
