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


main(Store)
