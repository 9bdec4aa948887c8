"""Runs the code of docs/guides/side-effects.md, and interrupts each consumer between its effect and the commit of its offset."""

import contextlib
import re

from harness import ROOT

BALANCES = {"ann": 103, "bob": 20}


class GuideChecks:
    def check_side_effects(self, test):
        page, guide = (ROOT / "docs" / "guides" / "side-effects.md").read_text(), {"__name__": "guide"}
        test.daybook.sql(re.search(r"```sql\n(.*?)```", page, re.S)[1])
        exec("\n".join(re.findall(r"```python\n(.*?)```", page, re.S)), guide)
        payments, interrupted = guide["payments"], set()

        def interrupting(group, *start):
            with contextlib.closing(payments(group, *start)) as records:
                for offset, payment in records:
                    yield offset, payment
                    if (group, offset) not in interrupted:
                        interrupted.add((group, offset))
                        raise InterruptedError

        guide |= {"KAFKA": test.daybook.bootstrap, "SQL": test.daybook.member.addresses["sql"], "payments": interrupting}
        for name in ("with_transaction", "with_deduplication"):
            database = guide["open_database"](":memory:")
            repeat(guide[name], database)
            assert dict(database.execute("SELECT * FROM balances")) == BALANCES, name

        requests = []
        repeat(guide["with_idempotency_key"], lambda account, cents, idempotency_key: requests.append((idempotency_key, cents)))
        assert len(requests) == 6 and sum(dict(requests).values()) == sum(BALANCES.values()), requests

        target = {"ann": 1, "carl": 2}
        guide["reconcile"](target)
        assert target == BALANCES and len(interrupted) == 9


def repeat(consume, argument):
    while True:
        with contextlib.suppress(InterruptedError):
            return consume(argument)
