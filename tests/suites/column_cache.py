"""The option with which a SQL suite chooses how its servers use the column cache. The answers must not depend on it."""

from harness import TemporaryDaybook

MODES = {"default": {}, "off": {"sql.column_cache_bytes_max": 0}, "tiny": {"sql.column_cache_test_rows": 3}}


def parse_with_cache_option(parser):
    """Adds `--cache`, parses the arguments, and applies that option to all servers that are started later."""
    parser.add_argument("--cache", choices=MODES, default="default", help="turn the column cache off, or read all rows from tiny chunks")
    options = parser.parse_args()
    TemporaryDaybook.shared_settings = MODES[options.cache]
    return options
