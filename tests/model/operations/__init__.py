"""Everything that an application or an operator does. Importing this package declares the operations."""

from operations import access, backups, bulk, completeness, definitions, functions, history, interruptions, migrations, paused_sinks, removals, replacements, scheduled, writes

__all__ = ["access", "backups", "bulk", "completeness", "definitions", "functions", "history", "interruptions", "migrations", "paused_sinks", "removals", "replacements", "scheduled", "writes"]
