-- Many of its rows are equal.
{{ config(materialized='incremental', incremental_strategy='delete+insert', unique_key=['customer', 'state']) }}
SELECT customer, state, {{ var('build') }} AS build FROM {{ ref('orders') }}
{% if is_incremental() %} WHERE customer % {{ var('build') }} = 0 {% endif %}
