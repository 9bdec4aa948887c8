-- The variables come from the environment of `daybook apply`.
CREATE SOURCE shop FROM POSTGRES (connection = '${SHOP_POSTGRES}', tables = 'products, orders', outbox = 'outbox') FOR ALL TABLES;

-- The first event of the outbox would create this topic, but the webhook needs it earlier.
CREATE TOPIC 'order' WITH ("daybook.streams" = 'true');
