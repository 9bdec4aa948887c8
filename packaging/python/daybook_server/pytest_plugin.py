"""The fixtures `daybook` and `daybook_settings`. pytest finds them through an entry point of the wheel."""

import pytest

from daybook_server import Server


@pytest.fixture
def daybook_settings():
    """The settings of the fixture `daybook`. Override or parametrize this fixture to change them."""
    return {}


@pytest.fixture
def daybook(daybook_settings):
    """A running, empty Daybook server for this test alone. If the test fails, its report shows the server's log."""
    with Server(daybook_settings) as server:
        yield server


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    server = getattr(item, "funcargs", {}).get("daybook")
    if report.failed and isinstance(server, Server):
        report.sections.append(("Daybook's log", server.log()))
