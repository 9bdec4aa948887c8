{{ config(materialized='table', post_hook="DELETE FROM {{ this }} WHERE city IS NULL") }}
SELECT id AS customer, city FROM {{ ref('customers') }}
