{{ config(materialized='materialized_view') }}
SELECT customer, sum(cents) AS cents, max(build) AS build
FROM {{ ref('merged') }} JOIN {{ ref('replaced') }} USING (customer, state)
GROUP BY 1
