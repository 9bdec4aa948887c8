"""The same accounting as materialized views. Any PostgreSQL client can query them and sees its own writes."""

import psycopg

VIEWS = [
    """CREATE MATERIALIZED VIEW IF NOT EXISTS bank_balances AS
       SELECT stream AS account, count(*) AS records,
              sum(CASE WHEN type IN ('MoneyWithdrawn', 'TransferSent') THEN -1 ELSE 1 END * coalesce((data->>'amount')::bigint, 0)) AS balance
       FROM events('account') GROUP BY stream""",
    # A customer that immediately forwards received money may be hiding its origin.
    """CREATE MATERIALIZED VIEW IF NOT EXISTS bank_passed_on AS
       SELECT got.stream AS account, got.data->>'transfer' AS received, sent.data->>'transfer' AS sent
       FROM events('account') got JOIN events('account') sent
         ON sent.stream = got.stream AND sent.version > got.version AND sent.time <= got.time + INTERVAL '1 minute'
       WHERE got.type = 'TransferReceived' AND sent.type = 'TransferSent'
         AND (sent.data->>'amount')::bigint >= (got.data->>'amount')::bigint""",
]


class Views:
    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        self._db = psycopg.connect(host=host, port=int(port), user="bank", dbname="daybook", autocommit=True)
        for view in VIEWS:
            self._db.execute(view)

    def balance(self, account, token):
        """The result includes the write that returned this token, even if the view was behind."""
        self._db.execute(f"SET daybook.token = '{token}'")
        row = self._db.execute("SELECT balance FROM bank_balances WHERE account = %s", [account]).fetchone()
        return int(row[0])

    def balances(self):
        """Balance and number of records, by account."""
        return {account: (int(balance), records) for account, balance, records in
                self._db.execute("SELECT account, balance, records FROM bank_balances")}

    def passed_on(self):
        return set(self._db.execute("SELECT account, received, sent FROM bank_passed_on"))
