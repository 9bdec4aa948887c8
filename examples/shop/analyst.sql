-- An AI agent that answers questions about sales, and cannot see who the customers are. See docs/guides/agents.md.
COMMENT ON TABLE products IS 'All that the shop sells';
COMMENT ON MATERIALIZED VIEW listings IS 'Each product, and how often it was ordered';
COMMENT ON MATERIALIZED VIEW sales IS 'One row for each order. Use it for questions about revenue';
COMMENT ON COLUMN sales.total IS 'The revenue of the order, in euros';
COMMENT ON COLUMN sales.status IS 'open or paid';

CREATE USER analyst;
GRANT SELECT ON products, listings, sales TO analyst;
