{{ config(materialized='table', unlogged=true) }}
SELECT customer, sum(cents) AS cents FROM {{ ref('paid_orders') }} GROUP BY 1
