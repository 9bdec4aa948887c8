-- An order appears here when the watermark shows that no payment can arrive within its first hour.
CREATE MATERIALIZED VIEW unpaid AS
SELECT placed.stream, placed.record_offset, placed.at FROM order_events placed
WHERE placed.type = 'OrderPlaced' AND NOT EXISTS (
    SELECT FROM order_events paid WHERE paid.type = 'OrderPaid' AND paid.stream = placed.stream
    AND paid.at BETWEEN placed.at AND placed.at + INTERVAL '1' HOUR)
EMIT ON WINDOW CLOSE;

CREATE SINK expire FROM (
    SELECT 'expiry-' || split_part(stream, '-', 2) AS stream, 'OrderExpired' AS type, jsonb_build_object('placed', at) AS data,
           stream AS cause, record_offset AS cause_position
    FROM unpaid
) INTO EVENTS (category = 'expiry');
