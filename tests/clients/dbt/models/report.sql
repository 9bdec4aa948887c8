-- Four threads replace the inputs of this view at the same time.
SELECT counts.*, cents, last_at, city FROM {{ ref('order_counts') }} AS counts
JOIN {{ ref('order_totals') }} USING (customer)
JOIN {{ ref('last_orders') }} USING (customer)
LEFT JOIN {{ ref('cities') }} AS cities ON cities.customer = counts.customer
