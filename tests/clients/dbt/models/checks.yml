models:
  - name: merged
    description: The last version of each order
    columns:
      - name: id
        description: The number of the order
        data_tests: [unique, not_null]
