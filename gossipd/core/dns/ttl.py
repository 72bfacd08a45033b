"""How long resolvers may cache the answers of the name server. Multicast DNS has its own TTL, in mdns/service.py."""

ANSWER_TTL_S = 0
"""The TTL of all records, and of negative answers.

It is 0 so that no cache keeps sending clients to an instance that has failed or is drained, or hides one that has just
come up. A cache would also save little, because the daemon answers from memory, usually on the client's own machine.
"""
