snapshots:
  - name: order_history
    relation: ref('orders')
    config: {strategy: timestamp, unique_key: id, updated_at: updated_at}
  - name: customer_history
    relation: ref('customers')
    config: {strategy: check, unique_key: id, check_cols: all, hard_deletes: new_record}
  - name: city_history
    relation: ref('cities')
    config: {strategy: check, unique_key: [customer], check_cols: [city], hard_deletes: invalidate}
