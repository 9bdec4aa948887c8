{{ config(materialized='incremental', unique_key='id', on_schema_change='sync_all_columns') }}
SELECT id, cents, state AS state_{{ var('build') }}, customer AS customer_{{ var('build') }} FROM {{ ref('orders') }}
{% if is_incremental() %} WHERE id % 2 = 0 {% endif %}
