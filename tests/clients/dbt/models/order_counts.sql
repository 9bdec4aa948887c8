{{ config(materialized='table', indexes=[{'columns': ['customer']}]) }}
SELECT customer, count(*) AS orders FROM {{ ref('orders') }} GROUP BY 1
