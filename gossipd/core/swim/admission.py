"""Decides by names whether a peer belongs to this node's cluster. This prevents accidents, but not attacks.

The cluster's name (`SwimConfig.cluster`) decides if both nodes have one. Otherwise the *mDNS names* decide, unless a
key has already shown that the peer belongs here. Two nodes are strangers if both have mDNS names and share none. These
names are not the cluster's name, so signatures, invitations and alerts do not depend on them.

A node has its own mDNS name, if any, and those of the peers that it has admitted. A node that joins by a seed thus
belongs to one cluster too, and sites with different names can form one cluster. A push/pull carries all names, and a
packet one of them.

Serf's agents send no mDNS name, and are admitted. If gossipd replaces such an agent and then shows a name, it is
still a member, so the first name from a member's address is adopted, whatever it is. A stranger that inherits the
address gets no such chance: it rejects this node's requests, and so has no reason to contact it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from gossipd.core.addresses import Address
from gossipd.core.effects import WARNING, Effect, Notice
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.codec import MDNS_NAMES_MAX
from gossipd.core.wire.packet import Envelope

Names = tuple[str, ...]


class Admission:
    """Holds the mDNS names of this node's cluster, with its own first, and compares a peer's names with its own."""

    def __init__(self, config: SwimConfig, envelope: Envelope) -> None:
        self._config = config
        self._envelope = envelope
        self.named: dict[Address, None] = {}  # The addresses of the members that have shown a name, oldest first.
        self.names = self._own_names()
        self.listeners: list[Callable[[], None]] = []  # Each is called after a change of `names`.

    def refusal(self, cluster: str, names: Names, named_only: bool = False) -> str:
        """Return the reason for refusing a peer, or "". `names` are its mDNS names; see also `SwimConfig.refusal`."""
        if refusal := self._config.refusal(cluster, named_only):
            return refusal
        if names and self._names_decide(cluster) and not self._shares(names):
            return (
                f"node {self._config.name} has the mDNS name {self.names[0]}, not {names[0]}; "
                "to merge the clusters, give both nodes the same network.cluster"
            )
        return ""

    def vouches(self, cluster: str, names: Names) -> bool:
        """Return True if a peer with these names reports only members that this node would admit too."""
        return self._config.vouches(cluster) and (not self._names_decide(cluster) or self._shares(names))

    def _names_decide(self, cluster: str) -> bool:
        """Return True if mDNS names decide about a peer with the cluster name `cluster`.

        A full list may lack the names of members, so it decides nothing.
        """
        is_authenticated = bool(self._envelope.keyring) and self._envelope.verify_incoming
        return 0 < len(self.names) < MDNS_NAMES_MAX and not is_authenticated and not (cluster and self._config.cluster)

    def _shares(self, names: Names) -> bool:
        return any(name in self.names for name in names)

    def on_member_names(self, address: Address, names: Names, out: list[Effect]) -> None:
        """Adopt the names with which the member at `address` contacts this node, if it has shown none before."""
        if names and address not in self.named:
            self.named[address] = None
            if len(self.named) > self._config.members_max:
                del self.named[next(iter(self.named))]
            self.adopt(names, out)

    def adopt(self, names: Names, out: list[Effect]) -> None:
        """Add the mDNS names of a peer that has been admitted."""
        if self._change((*self.names, *names)) and len(self.names) > 1 and self._names_decide(self._config.cluster):
            text = (
                f"members of this cluster have different mDNS names: {', '.join(self.names)}; "
                "if they belong together, give all the same network.cluster, and otherwise different ones"
            )
            out.append(Notice(WARNING, text))

    def continue_from(self, former: Names) -> bool:
        """Combine the names from before a restart or a reload with this node's own name.

        Return True if the own name is new and moves this node to another cluster, whose members it must then forget.
        """
        own = self._own_names()
        self._change(former)
        if not own or own[0] in former:
            self._change((*own, *former))
            return False
        has_moved = self._names_decide(self._config.cluster)
        self._change(own)
        return has_moved

    def reset(self) -> None:
        """Drop all that this node has learned from its peers, because it has left their cluster."""
        self.named.clear()
        self._change(self._own_names())

    def _own_names(self) -> Names:
        return (self._config.mdns_name,) if self._config.mdns_name else ()

    def _change(self, names: Sequence[str]) -> bool:
        """Replace the names, and return True if they differ from the previous ones."""
        kept = tuple(dict.fromkeys(names))[:MDNS_NAMES_MAX]
        if kept == self.names:
            return False
        self.names = kept
        for listener in self.listeners:
            listener()
        return True
