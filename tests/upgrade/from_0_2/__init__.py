"""Tests of the migration from the real program of 0.2. Each takes the path of that program."""

from from_0_2 import application, connectors, installations, lateral_calls

TESTS = [application.application, connectors.postgres, connectors.mariadb, connectors.mirror, installations.cluster, installations.bucket, installations.small_disk,
         lateral_calls.lateral_calls]
