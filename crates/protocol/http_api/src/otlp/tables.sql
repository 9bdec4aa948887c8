CREATE TABLE IF NOT EXISTS "{spans}" (
    start_time TIMESTAMPTZ,
    end_time TIMESTAMPTZ,
    duration_ns BIGINT,
    service TEXT,
    name TEXT,
    kind TEXT,
    status TEXT,
    status_message TEXT,
    trace_id TEXT,
    span_id TEXT,
    parent_span_id TEXT,
    attributes JSONB,
    events JSONB,
    links JSONB,
    resource JSONB,
    scope JSONB,
    received TIMESTAMPTZ FROM TIMESTAMP
) FROM TOPIC "{spans}";

CREATE TABLE IF NOT EXISTS "{logs}" (
    time TIMESTAMPTZ,
    observed_time TIMESTAMPTZ,
    service TEXT,
    severity_number INT,
    severity_text TEXT,
    event_name TEXT,
    body TEXT,
    trace_id TEXT,
    span_id TEXT,
    attributes JSONB,
    resource JSONB,
    scope JSONB,
    received TIMESTAMPTZ FROM TIMESTAMP
) FROM TOPIC "{logs}";
