{{ config(materialized='incremental', incremental_strategy='merge', unique_key='id', merge_exclude_columns=['customer']) }}
SELECT * FROM {{ ref('orders') }}
{% if is_incremental() %} WHERE updated_at > (SELECT max(updated_at) FROM {{ this }}) {% endif %}
