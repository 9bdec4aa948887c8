CREATE SINK search FROM listings INTO OPENSEARCH (url = '${SHOP_SEARCH}', index = 'listings', key = 'name', refresh = 'true');

CREATE SINK cache FROM accounts INTO VALKEY (url = '${SHOP_CACHE}', prefix = 'account:');

CREATE SINK lake FROM sales INTO ICEBERG (catalog = '${SHOP_CATALOG}', table = 'shop.sales');

-- The events of the outbox, in order for each stream.
CREATE SINK courier FROM (SELECT id, stream, type, data FROM events('order'))
INTO WEBHOOK (url = '${SHOP_COURIER}', secret = '${SHOP_COURIER_SECRET}', key = 'stream');
