CREATE TOPIC "order" WITH (daybook.streams = true, retention.ms = -1);

-- The events of the orders with their times. If no event arrives for a minute, the watermark follows the clock.
CREATE TABLE order_events (
    stream text FROM KEY, type text FROM HEADER 'ce_type', record_offset bigint FROM OFFSET,
    at timestamptz, WATERMARK FOR at AS at - INTERVAL '5' SECOND WITH (idle = '1 minute')
) FROM TOPIC "order";
