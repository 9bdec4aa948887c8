"""A test server that captures the same database does not disturb the production server."""

from application import Application
from harness import Postgres, wait_until

PUBLISHED = "SELECT tablename FROM pg_publication_tables WHERE pubname = 'daybook_shop'"


def test_sources_with_one_name_have_their_own_publications():
    with Application() as production, Application() as staging:
        postgres = Postgres(production.directory / "postgres", "wal_level=logical", "fsync=off")
        production.directory.chmod(0o755)
        postgres.initialize()
        postgres.start()
        try:
            postgres.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE notes (id int PRIMARY KEY)")
            create = f"CREATE SOURCE shop FROM POSTGRES (connection = 'postgresql://postgres@127.0.0.1:{postgres.port}/postgres'"
            production.sql(f"{create}, tables = 'orders')", "WAIT FOR SOURCE shop")
            staging.sql(f"{create}, tables = 'notes', slot = 'staging')", "WAIT FOR SOURCE shop")
            assert postgres.sql(PUBLISHED).split() == ["orders"]

            staging.sql("DROP SOURCE shop")
            wait_until("the removal of its publications", lambda: postgres.sql("SELECT count(*) FROM pg_publication").strip() == "2")
            assert postgres.sql(PUBLISHED).split() == ["orders"]
        finally:
            postgres.stop()
