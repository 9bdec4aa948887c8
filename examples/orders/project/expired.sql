-- Each order names its own deadline.
CREATE VIEW unpaid AS
SELECT stream, position FROM events('order') placed
WHERE type = 'OrderPlaced' AND (data ->> 'pay_by')::timestamptz <= now() AND NOT EXISTS (
    SELECT FROM events('order') later WHERE later.stream = placed.stream AND later.type IN ('OrderPaid', 'OrderExpired'));

-- With if_unchanged, a payment that is stored at the last moment still prevents the event.
CREATE SINK expire FROM (
    SELECT stream, 'OrderExpired' AS type, '{}'::jsonb AS data, stream AS cause, position AS cause_position FROM unpaid
) INTO EVENTS (category = 'order', allow_cycle = 'true', if_unchanged = 'true');
