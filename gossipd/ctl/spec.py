"""All commands and options of gossipctl. Parsing, help, completion and the man page are made from this table.

Importing argparse instead would add half to the time of `gossipctl members`.
"""

from __future__ import annotations

FLAG, VALUE, LIST = "flag", "value", "list"
TABLE, WIDE, NAME, JSON, JSONL, TEXT = "table", "wide", "name", "json", "jsonl", "text"
JSONS = (JSON, JSONL)
MEMBERS, FILES = "members", "files"  # hints for completion


class Option:
    """`names` like "-o --output". A VALUE is text, "" if not given; a LIST collects; a FLAG is True or False.

    `choices`: all valid values. `hint`: what completion offers: MEMBERS, FILES or words, by default the choices.
    `may_be_empty`: an empty value means the default. That is an error for options that limit what a command does, as it
    usually comes from a variable that is not set.
    """

    __slots__ = ("names", "metavar", "kind", "help", "choices", "hint", "may_be_empty")

    def __init__(
        self,
        names: str,
        metavar: str,
        help: str,
        kind: str = VALUE,
        choices: tuple[str, ...] = (),
        hint: str | tuple[str, ...] = "",
        may_be_empty: bool = False,
    ) -> None:
        self.names, self.may_be_empty = names.split(), may_be_empty
        self.metavar, self.kind, self.help, self.choices = metavar, kind, help, choices
        self.hint = hint or choices

    @property
    def key(self) -> str:
        """Key of the value in `Arguments`: "output" for "-o --output"."""
        return self.names[-1].lstrip("-").replace("-", "_")


class Command:
    """`module` is the one of gossipd.ctl.commands whose `run` carries it out.

    `arguments` is shown in the help; there may be `least` to `most` of them. `hint`: what completion offers for them,
    MEMBERS or FILES.
    """

    __slots__ = ("name", "summary", "arguments", "least", "most", "module", "options", "examples", "about", "hint")

    def __init__(
        self,
        name: str,
        summary: str,
        module: str,
        arguments: str = "",
        least: int = 0,
        most: int = 0,
        options: tuple[Option, ...] = (),
        examples: tuple[tuple[str, str], ...] = (),
        about: str = "",
        hint: str = "",
    ) -> None:
        self.name, self.summary, self.module, self.arguments = name, summary, module, arguments
        self.least, self.most, self.examples, self.about = least, most, examples, about
        self.options = options + tuple(
            Option("--json", "", f"the same as -o {json}", FLAG)
            for option in options
            if option.key == "output"
            if (json := next(filter(JSONS.count, option.choices), ""))
        )
        self.hint = hint


ANY_NUMBER = 1 << 30


def output(*choices: str) -> Option:
    words = f"{', '.join(choices[:-1])} or {choices[-1]}; default {choices[0]}"
    return Option("-o --output", "FORMAT", words, choices=choices)


GLOBAL_OPTIONS = (
    Option("--rpc-socket", "PATH", "unix socket of the daemon", hint=FILES),
    Option("--rpc-addr", "HOST:PORT", "TCP address of a daemon or Serf agent; the default port is 7373"),
    Option("--rpc-auth", "KEY", "authentication key of the daemon", may_be_empty=True),
    Option(
        "--timeout",
        "SECONDS",
        "time limit for the reply; default 10, or 60 for commands that change the cluster",
        may_be_empty=True,
    ),
    Option("-h --help", "", "show help and exit", FLAG),
    Option("--version", "", "show the version and exit", FLAG),
)

COMMANDS = {
    command.name: command
    for command in (
        Command(
            "status",
            "say whether the cluster is well, and what to do if not",
            "status",
            options=(
                Option(
                    "--nagios",
                    "",
                    "one line and the exit status of a monitoring plug-in: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN",
                    FLAG,
                ),
                Option(
                    "-w --warn-failed",
                    "N",
                    "WARNING only if N or more members have failed; default 1",
                    may_be_empty=True,
                ),
                Option(
                    "-c --crit-failed",
                    "N",
                    "CRITICAL only if N or more have failed; default 1, or never with --warn-failed alone",
                    may_be_empty=True,
                ),
                output(TEXT, JSON),
            ),
            about="Shows what this node sees: what is wrong, for how long, and what to type. Failed members are shown for "
            "three days, or until `gossipctl forget`. Exit status 0: all is well. Exit status 4: something is wrong.",
            examples=(
                ("gossipctl status", "what is wrong, why, and what to type"),
                ("gossipctl status --nagios --warn-failed 1 --crit-failed 3", "one failed member is only a warning"),
                ("gossipctl status -o json | jq -r '.troubles[].reason'", "for other programs"),
            ),
        ),
        Command(
            "members",
            "list the members of the cluster",
            "members",
            "[NAME|KEY=REGEX]...",
            0,
            ANY_NUMBER,
            options=(
                Option(
                    "--status",
                    "REGEX",
                    "only members with this status: alive, suspect, leaving, left or failed",
                    hint=("alive", "suspect", "leaving", "left", "failed"),
                    may_be_empty=True,
                ),
                Option("--name", "REGEX", "only members whose name matches", may_be_empty=True),
                Option("--tag", "KEY=REGEX", "only members whose tag matches; repeatable", LIST),
                Option("--failed", "", "the same as --status failed", FLAG),
                Option("--watch", "", "show the list again whenever it changes, until interrupted", FLAG),
                output(TABLE, WIDE, NAME, JSON, JSONL),
            ),
            about="REGEX is an RE2 expression that must match the whole value. A missing tag counts as empty. A member "
            "with the status suspect also matches alive. For a single NAME, also shows why it is in this state, and "
            "its last changes. Exit status 3: no member matches. Exit status 4: not all of several NAMEs do.",
            hint=MEMBERS,
            examples=(
                ("gossipctl members", "all members, sorted by name"),
                ("gossipctl members web2", "one member, with the reason of its state and its last changes"),
                ("gossipctl members --status failed -o name", "the names of failed members, for a script"),
                ("gossipctl members role=web 'dc=eu-.*'", "members that match both tags"),
                ("gossipctl members -o wide", "with time and reason of the last change, and round-trip time"),
                ("gossipctl members -o json | jq '.members[].address'", "for other programs"),
            ),
        ),
        Command(
            "render",
            "write a file from a template and the member list",
            "render.command",
            "TEMPLATE FILE",
            2,
            2,
            options=(
                Option("--tag", "KEY=REGEX", "only members whose tag matches; repeatable", LIST),
                Option("--failed", "", "also members that failed, for monitoring", FLAG),
                Option(
                    "--check",
                    "COMMAND",
                    "refuse the new text if this fails; {} is a file with it. Without {}, "
                    "the text is installed for the check, and the old one returns if that fails",
                ),
                Option(
                    "--reload",
                    "COMMAND",
                    "run this after a change; if it fails, the old text returns",
                    may_be_empty=True,
                ),
                Option("--diff", "", "show what would change, and change nothing", FLAG),
            ),
            about="TEMPLATE is for Jinja2. `members` are as in `gossipctl members -o json`, without those that left or "
            "failed. Members that failed together and outnumber the living stay: probably the network has failed, "
            "and not they. "
            "Each {{ }} must print one word; members for which it does not are left out. COMMANDs are for /bin/sh. "
            "Nothing is done if the text is the same, or while this node looks for its cluster. docs/files.md has "
            "recipes.",
            hint=FILES,
            examples=(
                ("gossipctl render --diff peers.j2 /etc/shop/peers", "what would change"),
                ("gossipctl render peers.j2 /etc/shop/peers", "change it if necessary"),
                (
                    "gossipctl render --check 'promtool check config {}' prometheus.j2 prometheus.yml",
                    "only if it is valid",
                ),
            ),
        ),
        Command(
            "join",
            "make the daemon join a cluster",
            "cluster",
            "ADDRESS...",
            1,
            ANY_NUMBER,
            options=(Option("--replay", "", "deliver user events from before the join too", FLAG), output(TEXT, JSON)),
            about="ADDRESS is HOST, HOST:PORT or [IPv6]:PORT; the default port is the daemon's own gossip port. An "
            "encrypted cluster lets in only machines that have its key: see accept. This machine's own address "
            "may be one of several, but another node must respond. Exit status 4: some of the addresses could not "
            "be contacted; the daemon's log names them. To keep trying until one responds, set join.seeds.",
            examples=(
                ("gossipctl join 10.0.0.5", "one address of any member is enough"),
                ("gossipctl join seed-1 seed-2:7947", "two addresses, in case one is down"),
            ),
        ),
        Command(
            "invite",
            "print a command that makes other machines members of the cluster",
            "invite",
            "[list | revoke NUMBER|all]",
            0,
            2,
            options=(
                Option("--uses", "N", "how many machines may use it, up to 1000; default 1"),
                Option("--ttl", "TIME", "how long it works: 90s, 10m or 1h, up to 24h; default 10m"),
                Option(
                    "--address",
                    "HOST[:PORT]",
                    "where the new machines reach this one; default: its gossip address",
                    may_be_empty=True,
                ),
                output(TEXT, JSON),
            ),
            about="Type the printed command on each new machine. It contains a secret: whoever has it can become a "
            "member, and then has the encryption keys. If the daemon knows no other member and has no seeds, it "
            "makes the cluster's encryption key now. Invitations end when the daemon that made them restarts. Run "
            "by root, this command starts gossipd if it is not running, now and at each boot. Exit status 3: there "
            "is no such invitation.",
            examples=(
                ("gossipctl invite", "a command for one machine"),
                ("gossipctl invite --uses 20 --ttl 1h", "the same command for 20 machines"),
                ('ssh root@web2 "$(gossipctl invite)"', "without copy and paste"),
                ("gossipctl invite list", "open invitations, and who used each last; the log has all"),
                ("gossipctl invite revoke all", "nobody can use them any more"),
            ),
        ),
        Command(
            "accept",
            "make this machine a member, with a line from gossipctl invite",
            "invite",
            "LINE|-",
            1,
            ANY_NUMBER,
            options=(output(TEXT, JSON),),
            about="LINE is ADDRESS/SECRET, or the whole command that `gossipctl invite` prints; punctuation and line "
            "breaks from a chat message do no harm. If it is -, it is read "
            "from standard input: other users do not see it in the list of processes then. The daemon takes over the "
            "keys of the cluster, joins it, and returns to it after each restart. Run by root, this command starts "
            "gossipd if it is not running, now and at each boot. If this machine is a member already, nothing is "
            "done. Exit status 4: it has joined, but UDP packets are lost.",
            examples=(
                ("gossipctl accept 10.0.0.5/kvejx0hza0cmhdcg6gzrx0teen", "on the new machine"),
                ("gossipctl accept - < invitation", "from a file"),
            ),
        ),
        Command(
            "leave",
            "make the daemon leave the cluster for good and stop",
            "cluster",
            options=(output(TEXT, JSON),),
            about="The daemon forgets the members: when it is started again, it joins only what its settings name. To "
            "keep it out, also run `systemctl disable gossipd`. To stop it for a while, use `systemctl stop "
            "gossipd`: it returns to the cluster by itself.",
            examples=(("gossipctl leave", "other members list it as left, not as failed"),),
        ),
        Command(
            "force-leave",
            "mark a failed member as left",
            "cluster",
            "NAME",
            1,
            1,
            options=(
                Option("--prune", "", "remove it from the member list too, unless it is alive", FLAG),
                output(TEXT, JSON),
            ),
            about="A member that is still alive rejoins by itself. Exit status 3: no member has this name.",
            hint=MEMBERS,
            examples=(
                ("gossipctl force-leave db-3", "the cluster stops trying to reconnect to it"),
                ("gossipctl force-leave --prune db-3", "remove it from the member list at once"),
            ),
        ),
        Command(
            "forget",
            "remove a failed member from the lists of all nodes",
            "cluster",
            "NAME",
            1,
            1,
            options=(output(TEXT, JSON),),
            about="For members that failed, left or stay in the status leaving; one that is alive must be stopped first. "
            "Nodes that cannot be reached now forget the member when they are back. Members that run Serf forget it "
            "too, but do not confirm it. A member that is started again joins as a new one. Exit status 3: no "
            "member has this name. Exit status 4: some live members did not respond.",
            hint=MEMBERS,
            examples=(("gossipctl forget db-3", "db-3 does not exist any more"),),
        ),
        Command(
            "discover",
            "list nodes found by mDNS",
            "network",
            options=(
                Option(
                    "--wait",
                    "SECONDS",
                    "time to wait for responses to a new mDNS query; default 1; 0 sends no query",
                    may_be_empty=True,
                ),
                output(TABLE, JSON),
            ),
            about="Lists the nodes of the cluster that announce themselves on the local network, the interfaces where "
            "they were found, and whether they are members. Exit status 3: no node was found, or discovery is off.",
            examples=(
                ("gossipctl discover", "send a query, wait a second, list the nodes"),
                ("gossipctl discover --wait 0", "nodes that were found before"),
                ("gossipctl discover -o json | jq '.seen[] | {name, status, failures}'", "for other programs"),
            ),
        ),
        Command(
            "info",
            "show the state of the daemon",
            "daemon",
            options=(
                Option(
                    "--settings",
                    "",
                    "show the settings that are not the default, but no handlers, with the file and "
                    "line of each, and which of them need a restart to take effect",
                    FLAG,
                ),
                output(TABLE, JSON),
            ),
            examples=(
                ("gossipctl info", "counters, queues, Lamport times, tags"),
                ("gossipctl info --settings", "what is set, and where"),
                ("gossipctl info -o json | jq -r .serf.members", "a single value"),
            ),
        ),
        Command(
            "web",
            "show the cluster in a browser",
            "web",
            options=(
                Option("--since", "TIME", "show changes since then, as in `gossipctl events`; default 1h"),
                Option("--write", "FILE", "write the page as it is now into this file, and end", hint=FILES),
            ),
            about="Prints the address of a page that this command serves to this machine only: every other user needs the "
            "key in the address. It ends when the page has been closed for a minute.",
            examples=(
                ("gossipctl web", "then open the address that it prints"),
                ("gossipctl web --since 10:00 --write incident.html", "one file, to attach to a ticket"),
            ),
        ),
        Command(
            "metrics",
            "print numbers for Prometheus",
            "metrics",
            options=(Option("--http", "", "respond to an HTTP request on standard input, for a socket unit", FLAG),),
            examples=(("gossipctl metrics > /var/lib/prometheus/node-exporter/gossipd.prom", "for node_exporter"),),
        ),
        Command(
            "reload",
            "make the daemon read its settings again",
            "daemon",
            options=(output(TEXT, JSON),),
            about="First all files are checked: if one has a mistake, nothing changes, and the exit status is 1. Otherwise "
            "changed settings take effect at once, but for a few that need a restart, which are listed; "
            "gossipd.toml(5) says which they are. The exit status is 0 then, too.",
            examples=(
                ("gossipctl reload", "after a change of a file in /etc/gossipd, as systemctl reload gossipd"),
                ("gossipctl reload -o json | jq -r '.needs_restart[]'", "for other programs"),
            ),
        ),
        Command(
            "event",
            "send a user event to all members",
            "send",
            "NAME [PAYLOAD]",
            1,
            2,
            options=(
                Option("--coalesce", "", "listeners may skip all but the latest event of this name (default)", FLAG),
                Option("--no-coalesce", "", "listeners receive every event without delay", FLAG),
                output(TEXT, JSON),
            ),
            about="If PAYLOAD is -, it is read from standard input, byte for byte. Name and payload together may have "
            "about 480 bytes, unless the daemon's setting serf.user_event_size_limit differs.",
            examples=(
                ("gossipctl event deploy v1.2", "runs the handlers for user:deploy on all members"),
                ("gossipctl event --no-coalesce config - < changes.bin", "a binary payload"),
            ),
        ),
        Command(
            "query",
            "send a query to members and show their responses",
            "query.command",
            "NAME [PAYLOAD]",
            1,
            2,
            options=(
                Option("--node", "NAME", "only this member; repeatable", LIST, hint=MEMBERS),
                Option("--tag", "KEY=REGEX", "only members whose tag matches; repeatable", LIST),
                Option("--timeout", "SECONDS", "time limit of the query; by default it lasts as long as scripts run"),
                Option("--batch", "N", "ask N members at a time, or N%, by name; stop when one does not succeed"),
                Option("--require-handler", "", "a member without a handler for the query counts as a failure", FLAG),
                Option("--no-ack", "", "do not request acknowledgements", FLAG),
                Option("--relay-factor", "N", "send each response through N other members too", may_be_empty=True),
                output(TEXT, JSON, JSONL),
            ),
            about="Ends when the scripts on all members that received the query have ended. Members that run Serf do "
            "not say so: for them, it waits until the timeout, by default about 3 seconds. At the end, each "
            "member is in one row: answered; done, without a response; failed; no result, as its scripts still "
            "ran or its machine went; no handler; unknown, as it runs Serf; no ack; not alive. REGEX is as in "
            "`gossipctl members`, but write KEY=^$ for an empty tag. If PAYLOAD is -, it is read from standard "
            "input. A PAYLOAD that looks like a mangled option is refused unless it follows --. Exit status 3: no "
            "live member matches, or none has a handler. Exit status 4: a member is in the row failed, no result or "
            "no ack, or gossipctl cannot tell which members should have responded; with --node or --batch, also if "
            "one is not alive. gossipd-handlers(7) has the details and an example of a deploy.",
            examples=(
                ("gossipctl query load", "every member's response, and which members sent none"),
                ("gossipctl query --tag role=web --timeout 2 restart", "only web servers, for at most 2 seconds"),
                ("gossipctl query --batch 25% deploy v2", "a quarter of the members at a time, until one fails"),
                ("gossipctl query -o json uptime | jq '.answers[] | {node, payload}'", "for other programs"),
            ),
        ),
        Command(
            "respond",
            "respond to a query",
            "send",
            "QUERY [PAYLOAD]",
            1,
            2,
            options=(output(TEXT, JSON),),
            about='QUERY is a number: the value of "query" in the output of `gossipctl events --type query -o jsonl`. If '
            "PAYLOAD is -, it is read from standard input. Each member can respond to a query only once.",
            examples=(("gossipctl respond 7 'all well'", "from a script that is not a handler of the daemon"),),
        ),
        Command(
            "reachability",
            "ping every member",
            "network",
            options=(output(TABLE, JSON),),
            about="Exit status 4: some live members did not respond.",
            examples=(
                ("gossipctl reachability", "the response time of each member"),
                ("gossipctl reachability -o json | jq -r '.silent[]'", "the names of members that did not respond"),
            ),
        ),
        Command(
            "rtt",
            "estimate the round-trip time between two members",
            "network",
            "NODE [NODE]",
            1,
            2,
            options=(output(TEXT, JSON),),
            about="The second NODE is the daemon's own by default. Exit status 3: a member is unknown or has no "
            "coordinate yet.",
            hint=MEMBERS,
            examples=(
                ("gossipctl rtt db-3", "from this node to db-3"),
                ("gossipctl rtt web-1 db-3", "between two other members"),
            ),
        ),
        Command(
            "keys",
            "replace, list or change the encryption keys of all members",
            "keys",
            "rotate [-] | list | install KEY | use KEY | remove KEY",
            1,
            2,
            options=(
                Option("--force", "", "rotate: go on without members that do not get the new key", FLAG),
                output(TABLE, JSON),
            ),
            about="rotate gives all members a new key, changes to it, and removes all others. Each step begins when all "
            "members have confirmed the one before: if one has failed or does not respond, rotate stops, and the old "
            "keys stay valid. Whatever interrupted it, repeat it: it always ends with one key. It then waits "
            "as long as another rotation could take, half a minute in a small cluster. A member that missed "
            "the change is let in again by `gossipctl invite`. KEY is in base64, or - for standard input, which "
            "other users cannot see; the fingerprint that list shows also names a key. Exit status 4: the "
            "command failed on some members.",
            examples=(
                ("gossipctl keys rotate", "replace the key of the cluster"),
                ("gossipctl keys list", "how many members have each key, and how many encrypt with it"),
                ("gossipctl keys list -o json | jq -r '.keys[].fingerprint'", "for other programs"),
                ("gossipctl keys rotate - < new.key", "change to this key"),
            ),
        ),
        Command(
            "keygen",
            "generate an encryption key",
            "keys",
            options=(Option("--bytes", "N", "length of the key: 16, 24 or 32 (default)", choices=("16", "24", "32")),),
            about="Works without a daemon.",
            examples=(("gossipctl keygen > cluster.key", "for the setting encryption.key, or for keys install"),),
        ),
        Command(
            "monitor",
            "follow the daemon's log",
            "daemon",
            options=(
                Option(
                    "--level",
                    "LEVEL",
                    "least severe level to show: debug, info (default), warning or error; "
                    "independent of the daemon's own log level",
                    choices=("debug", "info", "warning", "error"),
                ),
            ),
            about="Shows the last 512 lines, then new ones until it is interrupted or the daemon stops.",
            examples=(
                ("gossipctl monitor", "the daemon's log"),
                ("gossipctl monitor --level warning", "recent warnings and errors"),
            ),
        ),
        Command(
            "events",
            "follow the events of the cluster",
            "events",
            options=(
                Option(
                    "--type",
                    "KIND",
                    "only this kind: member-join, member-leave, member-failed, member-update, "
                    "member-reap, isolated, reconnected, user, user:NAME, query or query:NAME; repeatable",
                    LIST,
                    hint=(
                        "member-join",
                        "member-leave",
                        "member-failed",
                        "member-update",
                        "member-reap",
                        "isolated",
                        "reconnected",
                        "user",
                        "query",
                    ),
                ),
                Option(
                    "--since",
                    "TIME",
                    "show past member events instead, from this machine's journal: 2h, yesterday, "
                    "10:30, '2026-12-22 10:30', or a time from the JSON output",
                ),
                Option("--count", "N", "stop after N events"),
                output(TEXT, JSONL),
            ),
            about="Runs until it is interrupted or the daemon stops, and goes on after a restart of the daemon. "
            "--timeout limits only the connection to the daemon.",
            examples=(
                ("gossipctl events", "all events but isolated and reconnected, one per line"),
                ("gossipctl events --type member-failed --type member-leave", "members that fail or leave"),
                ("gossipctl events --json | jq -r 'select(.event == \"user\").name'", "names of user events"),
                ("gossipctl events --type member-join --count 1", "wait for the next join"),
            ),
        ),
        Command(
            "completion",
            "print the completion script of a shell",
            "completion",
            "bash | zsh | fish",
            1,
            2,
            about="The script completes command lines of gossipctl and gossipd, with the names of the cluster's members.",
            examples=(
                ("source <(gossipctl completion bash)", "for this shell"),
                ("gossipctl completion zsh > ~/.zfunc/_gossipctl", "for every zsh, if ~/.zfunc is in its fpath"),
                ("gossipctl completion fish > ~/.config/fish/conf.d/gossipctl.fish", "for every fish"),
            ),
        ),
        Command(
            "migrate",
            "convert a Serf configuration to gossipd settings",
            "migrate",
            "SERF.JSON|DIR [SNAPSHOT]",
            1,
            2,
            about="Writes TOML with comments to standard output, and settings without an equivalent to standard error. "
            "Of a directory, all *.json files together, as Serf reads them. "
            "With the SNAPSHOT of a stopped Serf agent, gossipd starts with its member list. Works without a daemon. "
            "Exit status 4: some settings have no equivalent.",
            hint=FILES,
            examples=(
                ("gossipctl migrate /etc/serf/serf.json > /etc/gossipd/50-serf.toml", "for the packaged gossipd"),
                ("gossipctl migrate /etc/serf > /etc/gossipd/50-serf.toml", "if the settings are in several files"),
                ("gossipctl migrate serf.json /var/lib/serf/snapshot > gossipd.toml", "with the agent's member list"),
            ),
        ),
        Command(
            "tags",
            "show or change the daemon's own tags",
            "daemon",
            "list | set KEY=VALUE... | unset KEY...",
            1,
            ANY_NUMBER,
            options=(output(TABLE, JSON),),
            about="Also shows how many of the 512 bytes for tags are used. A tag that was changed here stays as it is "
            "after a reload or restart, until the same tag is changed in the settings. For a restart, that takes "
            "node.tags_file or a state directory, which the packaged service has.",
            examples=(
                ("gossipctl tags list", "the tags of this member"),
                ("gossipctl tags set role=web dc=eu-1", "add or change tags"),
                ("gossipctl tags unset dc", "remove a tag"),
            ),
        ),
    )
}
