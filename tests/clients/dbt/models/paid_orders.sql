SELECT * FROM {{ ref('orders') }} WHERE state <> 'open'
