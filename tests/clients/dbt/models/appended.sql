{{ config(materialized='incremental', incremental_strategy='append') }}
SELECT id, state, updated_at FROM {{ ref('orders') }}
{% if is_incremental() %} WHERE updated_at > (SELECT max(updated_at) FROM {{ this }}) {% endif %}
