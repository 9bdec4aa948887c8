"""Runs some of the scenarios of a KurrentDB client with TLS, as a user who is not an administrator.

The arguments are the client's command, `--`, and the usual arguments of a client.
"""

import os
import subprocess
import sys

from secured_server import SecuredServer

WANTED = ["append_expected", "read_stream", "subscribe_stream", "persistent_stream", "soft_delete", "multi_append", "batch_append"]

split = sys.argv.index("--")
command, (address, *scenarios) = sys.argv[1:split], sys.argv[split + 1:]
if address == "--list":
    print(*(name for name in subprocess.check_output([*command, address], text=True).split() if name in WANTED), sep="\n")
else:
    server = SecuredServer(address)
    user = server.user("read,write,delete --category *", "all --group *")
    os.execvp(command[0], [*command, server.kurrent_url(user), *scenarios])
