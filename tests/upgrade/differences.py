"""The intended differences between release 0.3 and the current program. This is the only place that accepts one."""

from dataclasses import dataclass

import old_release
from harness import ROOT


@dataclass
class UpgradeStep:
    # A part of the step's text in CHANGELOG.md.
    changelog: str
    # A part of the output of the failure. It prevents that the entry hides another failure.
    failure: str


# What fails with the current program, by the name of its test (`tutorial.views`, `example.bank`) or as `setting.KEY`.
UPGRADE_STEPS: dict[str, UpgradeStep] = {}
# The keys in `SETTINGS` of the model test that release 0.3 does not have. The servers of a takeover run without them.
NEWER_SETTINGS: tuple[str, ...] = ()


def expect_success_or_upgrade_step(name, succeeded, output):
    step = UPGRADE_STEPS.get(name)
    if not step:
        assert succeeded, f"{output}\n{name} fails. If that is intended, add an upgrade step to CHANGELOG.md, and list it in differences.py."
        return

    assert not succeeded, f"{name} passes; remove its entry from differences.py"
    assert in_one_line(step.failure) in in_one_line(output), f"{output}\n{name} fails, but not with {step.failure!r}"
    assert in_one_line(step.changelog) in in_one_line(later_changes()), f"the upgrade step of {name} is not in CHANGELOG.md: {step.changelog!r}"
    print(f"{name} fails as expected, and has the upgrade step {step.changelog!r}")


def expect_no_unused_entry(names):
    """An entry with a wrong name would never be checked."""
    unused = [name for name in UPGRADE_STEPS if name not in names]
    assert not unused, f"differences.py lists {unused}, which release 0.3 does not have"


def later_changes():
    changes, heading, _ = (ROOT / "CHANGELOG.md").read_text().partition(f"\n{old_release.CHANGELOG_HEADING}")
    assert heading, f"CHANGELOG.md has no line that begins with {old_release.CHANGELOG_HEADING!r}"
    return changes


def in_one_line(text):
    return " ".join(text.split())
