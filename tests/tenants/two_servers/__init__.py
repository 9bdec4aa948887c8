"""The parts of the tests in ../isolation.py: the servers (`shop`), what the tenant sends (`statements`, `subqueries`) and gets (`answers`)."""
