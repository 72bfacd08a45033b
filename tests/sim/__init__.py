"""The simulator runs real `Node` objects on one heap of events, from one seed.

A `SendDatagram` is delivered after a random delay, or twice, or not at all because of loss, a partition or a full
socket buffer. An `OpenExchange` becomes a round trip or a failure, and each `Emit` goes to the checkers. The simulator
can inject crashes, restarts, pauses, slow nodes, partitions, loss, duplication, reordering and corruption. The same
seed produces the same trace on every Python version.

    python -m tests.sim --seed 7 --nodes 1000    runs a scenario, and prints the hash of its trace
    python -m tests.sim.sweep [SCENARIO...]      tries 50 fresh seeds, or 10 if scenarios.py marks the scenario as long
    python -m tests.sim.siege --trials 1000      prints the shortest forgeries that do lasting damage
    python -m tests.sim.lifeguard                counts false failures

A rule about state over time belongs in histories/.
"""
