-- An order is ready when it is paid and packed, in either order. `emit` has the events that the latest step causes.
CREATE FUNCTION next_order(state jsonb, type text) RETURNS jsonb LANGUAGE javascript AS $$
  const next = { ...state, emit: [] };
  if (type === "OrderPaid") next.paid = true;
  if (type === "OrderPacked") next.packed = true;

  if (next.paid && next.packed && !state.ready) {
    next.ready = true;
    next.emit.push({ type: "OrderReady", data: { carrier: "post" } });
  }
  return next;
$$;
CREATE AGGREGATE order_state(text) (SFUNC = next_order, STYPE = jsonb, INITCOND = '{}');

-- The latest state of each order, for queries.
CREATE MATERIALIZED VIEW order_states AS
SELECT stream, order_state(type ORDER BY version) AS state FROM events('order') GROUP BY stream;

-- OVER returns the state after each event. This is a plain view, because a sink that appends must read the events itself.
CREATE VIEW dispatch_events AS
SELECT 'dispatch-' || split_part(stream, '-', 2) AS stream, event ->> 'type' AS type, event -> 'data' AS data,
       stream AS cause, position AS cause_position
FROM (SELECT stream, position, order_state(type) OVER (PARTITION BY stream ORDER BY version) AS state FROM events('order')) AS states,
     jsonb_array_elements(state -> 'emit') AS event;

CREATE SINK dispatch FROM (SELECT * FROM dispatch_events) INTO EVENTS (category = 'dispatch');
