"""Checks the guarantees of gossipd(8) in random histories.

The scenario `history` draws a sequence of starts, crashes, replacements, events and faults of networks, disks and
clocks, and compares the nodes with a plain model. CI runs fixed seeds, and `make soak` runs 5,000 fresh ones:
`python -m tests.sim.sweep history --seeds 5000`. The sweep counts the checks and the exceptions that decided one, and
prints each failure as a shrunk call of `check_history`, which you can paste into test_history_scenarios.py.

The scenario `alerts` does the same for the guarantees about alerts, with test_alert_scenarios.py. It checks that each
message is true by reading its sentences, so add a new one to truth.py.

The daemon's own code writes and reads the snapshots, and decides about DNS, files and troubles. Its trio loops, scripts
and disks are not simulated, and hours pass only while all nodes are frozen.
"""
