"""The runner of the suite.

main        arguments, and the order of the parts
report      what passed and failed
processes   programs that are started, and surely stopped
language    a language's folder and its plug
adapter     steps in, what was seen out
node        a real server
wire        HTTP/1.1 on 127.0.0.1

scenarios   plays scenarios.json: with `stage` as the server, which words its answers by `replies`,
            and with `patterns` to compare
docs        runs the code of a manual
truth       sends a `workload` through a `proxy`, and has `audit` compare all accounts of it
measure     what a client adds to a command
"""

from pathlib import Path

SUITE = Path(__file__).resolve().parents[1]
REPOSITORY = SUITE.parents[1]
