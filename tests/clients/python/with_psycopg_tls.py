"""psycopg with TLS and sign-in."""

import psycopg

from scenario import equal, fails, main, scenario, that
from sql_users import Users


class Store(Users):
    def connect(self, **changes):
        return psycopg.connect(self.connection(**changes), autocommit=True)

    def error_name(self, error):
        return error.sqlstate


@scenario
def sign_in(store):
    for changes, expected in store.sign_ins():
        try:
            with store.connect(**changes) as db:
                [output] = db.execute("SELECT 'as ' || current_user").fetchone()
        except psycopg.OperationalError as error:
            output = str(error)
        that(expected in output, f"{changes}: want {expected}, got {output}")


@scenario
def privileges(store):
    view = store.granted_view()
    with store.connect() as db, store.connect() as subscriber:
        def prepared():
            return db.execute(f"SELECT total FROM {view} WHERE total > %s", [0], prepare=True).fetchall()

        equal([(7,)], prepared(), "the view")
        fails(store, "42501", "its table", lambda: db.execute(f"SELECT * FROM {store.name}"))
        changes = subscriber.cursor().stream(f"SUBSCRIBE {view}")
        equal(7, next(changes)[-1], "the snapshot")

        store.daybook("sql", "-c", f"REVOKE SELECT ON {view} FROM {store.name}")
        fails(store, "42501", "the prepared statement", prepared)
        fails(store, "42501", "the subscription", lambda: next(changes))
        store.daybook("user", "delete", store.name)
        fails(store, "28000", "the connection of a deleted user", lambda: db.execute("SELECT 1"))


@scenario
def roles(store):
    role, table = f"role_{store.name}", f"rows_{store.name}"
    store.daybook("role", "create", role)
    store.daybook("role", "grant", role, store.name)
    store.daybook("sql", "-c", f"CREATE TABLE {table} (id INT); GRANT SELECT ON {table} TO {role}; GRANT SELECT ON '*' TO {role}")
    store.daybook("acl", "deny", role, "read", "--view", f"public.hidden_{table}")
    store.daybook("sql", "-c", f"CREATE TABLE hidden_{table} (id INT)")

    listed = store.daybook("acl", "list", store.name).split()
    that(table in listed and f"hidden_{table}" in listed, f"the rights of the user: {listed}")
    with store.connect() as db:
        equal([], db.execute(f"SELECT * FROM {table}").fetchall(), "the table of the role")
        fails(store, "42501", "the denied table", lambda: db.execute(f"SELECT * FROM hidden_{table}"))
        store.daybook("role", "delete", role)
        fails(store, "42501", "the table of a deleted role", lambda: db.execute(f"SELECT * FROM {table}"))


main(Store)
