-- Each product, and how often it was ordered.
CREATE MATERIALIZED VIEW listings AS
SELECT name, description, price, count(id) AS orders FROM products LEFT JOIN orders ON product = name GROUP BY name, description, price;

-- The account page of each customer.
CREATE MATERIALIZED VIEW accounts AS
SELECT customer, count(*) AS orders, sum(total) AS spent FROM orders GROUP BY customer;

-- The orders, without the names of the customers.
CREATE MATERIALIZED VIEW sales AS
SELECT id, product, total, status FROM orders;
