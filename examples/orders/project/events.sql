CREATE TOPIC "order" WITH (daybook.streams = true, retention.ms = -1);
