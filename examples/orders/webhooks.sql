-- The payment provider reports each payment, and repeats a report until it has seen the answer.
CREATE SOURCE provider FROM WEBHOOK (topic = 'payment', secret = {secret}, id_field = 'id',
    check = $$ headers ->> 'x-signature' = encode(hmac(body, secret, 'sha256'), 'hex') $$);

CREATE SINK pay FROM (
    SELECT data ->> 'order' AS stream, 'OrderPaid' AS type, data, stream AS cause, position AS cause_position FROM events('payment')
) INTO EVENTS (category = 'order');

-- The carrier has its own format. If it fails, the sink tries again with growing pauses.
CREATE SINK ship FROM (
    SELECT ARRAY['parcels', stream] AS path, data AS body FROM events('dispatch') WHERE type = 'OrderReady'
) INTO WEBHOOK (url = {carrier}, format = 'request');
