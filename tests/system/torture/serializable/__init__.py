"""Checks strict serializability in the manner of Elle. See ../README.md.

`cluster` sets up the nodes and their faults, `workload` sends requests about the `keys` and records
each as an `operation`, and `phases` runs them. `checker` splits the history into `timelines` at
failovers, builds the dependency `graph` of each, searches it for `cycles`, and tests itself with
`plants`.
"""
