# The project that `python/with_sql_tools.py` builds in Daybook and in PostgreSQL. Each build gets other seeds, and its number.
name: warehouse
profile: warehouse
flags:
  send_anonymous_usage_stats: false
vars:
  build: 1
models:
  +persist_docs: {relation: true, columns: true}
