{{ config(materialized='table') }}
SELECT customer, max(updated_at) AS last_at FROM {{ ref('orders') }} GROUP BY 1
