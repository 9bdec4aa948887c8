APPEND TO 'order-1' TYPE 'OrderPaid';
APPEND TO 'order-2' TYPE 'OrderPacked';
EXPECT dispatch_events EMPTY;

APPEND TO 'order-1' TYPE 'OrderPacked';
APPEND TO 'order-2' TYPE 'OrderPaid';
-- A second payment does not emit the event again.
APPEND TO 'order-1' TYPE 'OrderPaid';
EXPECT (SELECT stream, type FROM dispatch_events) VALUES ('dispatch-1', 'OrderReady'), ('dispatch-2', 'OrderReady');
