"""The runner of the client test suite.

main        arguments, and the order of the parts
report      pass and fail results
processes   child processes and their cleanup
language    a language's working directory and plugin
adapter     sends steps to a client and reads the results
node        a real server
wire        HTTP/1.1 on 127.0.0.1

scenarios   runs scenarios.json, with `stage` as the mock server, `replies` to build its responses,
            and `patterns` to compare
docs        runs the code in a client's reference page
truth       sends a `workload` through a faulty `proxy`; `audit` then cross-checks the results
measure     the latency that a client adds to a command
"""

from pathlib import Path

SUITE = Path(__file__).resolve().parents[1]
REPOSITORY = SUITE.parents[1]
