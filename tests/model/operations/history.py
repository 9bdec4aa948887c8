"""A webhook source, and a table with the option `history` that has one version for each delivery. No other step writes them."""

import json
import random
import urllib.request

from compare import expect_rows
from harness import WAIT_SECONDS_MAX
from steps import SEEDS, require, separate_operation

TOKEN = "token-of-the-model-test"
DELIVERY_IDS = range(12)
KEY_COUNT = 3


@separate_operation(seed=SEEDS)
def deliver_and_audit(world, seed):
    """Checks that the earlier deliveries and versions have survived the steps in between."""
    require(not world.is_before_upgrade)
    world.backup = None
    if not world.deliveries:
        world.node.sql(f"CREATE SOURCE hooks FROM WEBHOOK (topic = 'deliveries', token = '{TOKEN}', id_field = 'id')")
        world.node.sql("CREATE TABLE audited (id int PRIMARY KEY, delivery int) WITH (history = 'all', retain = '1 changes')")

    ids = random.Random(seed).sample(DELIVERY_IDS, 3)
    new = [each for each in ids if each not in world.deliveries]
    url = f"http://{world.node.running().addresses['http']}/webhooks/hooks?token={TOKEN}"
    with urllib.request.urlopen(url, "\n".join(json.dumps({"id": each}) for each in ids).encode(), WAIT_SECONDS_MAX) as answer:
        expect_rows("the answer of the webhook", [tuple(json.load(answer).values())], [(len(new), len(ids) - len(new))])

    for each in new:
        world.node.sql("INSERT INTO audited VALUES (%s, %s) ON CONFLICT (id) DO UPDATE SET delivery = excluded.delivery", [each % KEY_COUNT, each])
    world.deliveries += new
    expected = [(each,) for each in world.deliveries]
    expect_rows("the deliveries", world.node.sql("SELECT (data ->> 'id')::int FROM events('deliveries')"), expected)
    versions = world.node.sql("SELECT delivery, version_start_lsn FROM row_versions(audited)")
    expect_rows("the versions", [version[:1] for version in versions], expected)
    for each, lsn in versions:
        expect_rows("a past row", world.node.sql(f"SELECT delivery FROM audited AS OF LSN {lsn} WHERE id = {each % KEY_COUNT}"), [(each,)])
