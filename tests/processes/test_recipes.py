"""The recipes in packaging/render as they are shipped, on fresh machines, where their programs use what they write."""

from __future__ import annotations

import json
import re
import shutil
import socket
import socketserver
import threading
import tomllib
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rcode
import pytest

from tests.processes.fresh import SOON_S, USERS, WHAT, Fresh
from tests.support.netns import Network
from tests.support.processes import ROOT, Lab, wait_until
from tests.support.require import need, need_netns, need_program
from tests.support.slow import sized

pytestmark = pytest.mark.slow

RECIPES = ROOT / "packaging/render"
ROLE_RECIPES = ROOT / "tests/vectors/earlier/recipes"
"""The recipes for HAProxy and nginx that select role=web. Users have copies of them, which must keep working."""
NO_PROBES = {"swim": {"probe_interval": "1h"}}  # keeps members from failing when the test machine is busy
MEMBERS = {
    "bare": {},
    "web_1": {"role": "web", "port": "8080", "munin_group": "shop", "service:web": "8080"},
    "six": {"role": "web", "munin_group": "shop", "service:web": "80"},
    "localhost": {"role": "web", "port": "http", "munin_group": "shop", "service:web": "80:drained"},
    "beyond": {"role": "web", "port": "65536", "munin_group": "a]", "service:web": "65536"},
    "below": {"role": "web", "port": "-1", "munin_group": "dbdir", "service:web": "80:down:refused"},
    "upper": {"role": "Web", "service:web": "8080"},
    "lines": {"role": "db\n  evil: {}", "munin_group": "shop\n[evil;evil]"},
    "every": {"role": "all"},
    "all": {},
    "web": {},
    "ip6-localhost": {"role": ""},
    "LocalHost.": {"role": "{{ 6 * 7 }}"},
    "localhost.localdomain": {"role": "\N{ROCKET}", "munin_group": "localdomain"},
    "nas.example.org": {"role": "é" * 200},
}
HOSTS = {name: f"fd47::{number}" if name == "six" else f"10.47.0.{number}" for number, name in enumerate(MEMBERS, 100)}
WEB = {f"{HOSTS['web_1']} 8080", f"{HOSTS['six']} 80", f"{HOSTS['upper']} 8080"}
"""Where the service web is up."""
"""Where the members with role=web and a possible port are reached."""
"""The members of WEB, each with the port from its tag `port`."""
OWN = {"both": ("10.47.0.2", "fd47::2"), "ipv4": ("10.47.0.3",), "ipv6": ("fd47::4",)}
"""The addresses of the machines that use the recipes."""


class Server(socketserver.ThreadingTCPServer):
    """A server on all addresses of the members. `seen` records each request and the address that received it."""

    address_family, daemon_threads, request_queue_size = socket.AF_INET6, True, 64

    def __init__(self, port, handler):
        super().__init__(("::", port), handler)
        self.seen = []

    def handle_error(self, request, client_address):
        """Ignore errors, because health checks reset their connections."""


def reached_at(connection):
    return connection.getsockname()[0].removeprefix("::ffff:")


class Web(BaseHTTPRequestHandler):
    """Responds with its address and port, or with a metric; never to /crash."""

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.seen.append(f"{self.command} {self.path}")
        if self.path != "/crash":
            here = f"{reached_at(self.connection)} {self.server.server_address[1]}"
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write((f'reached{{at="{here}"}} 1\n' if self.path == "/metrics" else here).encode())

    do_POST = do_GET

    def log_message(self, *words):
        pass


class MuninNode(socketserver.StreamRequestHandler):
    """Has one plugin, whose title is the address at which it was reached."""

    timeout = SOON_S

    def handle(self):
        responses = {
            "cap": "cap multigraph",
            "list": "load",
            "fetch": "load.value 1\n.",
            "config": f"graph_title {reached_at(self.connection)}\nload.label load\n.",
        }
        self.wfile.write(b"# munin node at node\n")
        for line in self.rfile:
            if (command := line.decode().split()[0]) not in responses:
                return
            self.wfile.write(f"{responses[command]}\n".encode())


class Cluster:
    """A cluster whose members all run on one host, which has their addresses and their servers."""

    def __init__(self, lab):
        self.network = lab.keep(Network(["members", *OWN]))
        self.host = self.network["members"]
        for address in HOSTS.values():
            self.host.add_address(address)
        self.network["both"].add_address("fd47::2")
        self.network["ipv6"].add_address("fd47::4")
        self.network["ipv4"].run("sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6")
        self.network["ipv6"].run("sh", "-c", "ip -4 addr flush dev eth0 && ip -4 addr flush dev lo")
        self.own, *others = (self._member(lab, name, number) for number, name in enumerate(MEMBERS, 2))
        lab.start(self.own, *others)
        for other in others:
            other.join("[::1]:8002")
        wait_until(lambda: self.own.statuses() == dict.fromkeys(MEMBERS, "alive"), self.own.statuses, SOON_S)
        self.servers = [
            lab.keep(self._serving(port, MuninNode if port == 4949 else Web)) for port in (80, 8080, 9100, 4949)
        ]

    def _member(self, lab, name, number):
        """Create a member that gossips over IPv4 and IPv6 on its own port."""
        host, port = f"[{HOSTS[name]}]" if ":" in HOSTS[name] else HOSTS[name], 8000 + number
        return lab.gossipd(
            name,
            f"127.0.0.{number}",
            self.host.inside,
            tags=MEMBERS[name],
            settings=NO_PROBES,
            options=["--bind", f"[::]:{port}", "--advertise", f"{host}:{port}"],
        )

    @contextmanager
    def _serving(self, port, handler):
        with self.host.inside():
            server = Server(port, handler)
        with server:
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            yield server
            server.shutdown()

    def count(self, request):
        return sum(server.seen.count(request) for server in self.servers)


@pytest.fixture(scope="module")
def cluster():
    need_netns(WHAT)
    need(Path("/proc/sys/net/ipv6").exists(), f"{WHAT}: no IPv6")
    with Lab() as lab:
        yield Cluster(lab)


@pytest.fixture
def boot(cluster):
    """Return a function that creates a fresh machine on one of the hosts."""
    with ExitStack() as stack:

        def fresh(host):
            machine = Fresh(cluster.network[host], cluster.own.socket)
            stack.callback(machine.close)
            return machine

        yield fresh


@pytest.fixture
def machine(boot):
    return boot("both")


def handler_of(machine, recipe):
    """Copy the recipe to the machine, unless it is there. Returns its script."""
    for source in RECIPES.glob(f"{recipe}.*"):
        if not machine.file(f"/etc/gossipd/{source.name}").exists():
            shutil.copy(source, machine.file("/etc/gossipd"))
    (handler,) = tomllib.loads(machine.file(f"/etc/gossipd/{recipe}.toml").read_text())["handler"]
    assert (handler["on"], handler["user"]) == (["members"], "root")
    return handler["run"]


def follow(machine, recipe):
    return machine.run(handler_of(machine, recipe))


def edit(machine, path, old, new):
    text = machine.file(path).read_text()
    assert old in text
    machine.file(path).write_text(text.replace(old, new))


def hide_beside(machine, path, text):
    """Create the hidden files that `gossipctl render` may keep next to its target."""
    file = machine.file(path)
    for end in ("orig", "failed", "old", "new"):
        file.with_name(f".{file.name}.{end}").write_text(text)


def request(client, host, method="GET", path="/", port=80):
    """Return the HTTP status and body, or 0 and the error if there is no response."""
    connection = HTTPConnection(host, port, timeout=SOON_S)
    try:
        with client.inside():
            connection.request(method, path, headers={"Connection": "close"})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def wait_until_balanced(cluster, machine, addresses, servers=WEB):
    """Wait until requests to each address reach exactly these servers. A reload takes a moment."""

    def responses():
        return [{request(cluster.host, address) for _ in range(4 * len(servers))} for address in addresses]

    wait_until(
        lambda: responses() == [{(200, server) for server in servers}] * len(addresses),
        lambda: f"{responses()}\n{machine.log()}",
        SOON_S,
    )


def reachable(servers, kind):
    return {server for server in servers if kind == "both" or (":" in server) == (kind == "ipv6")}


# HAProxy

HAPROXY_CFG = "/etc/haproxy/haproxy.cfg"


def haproxy_workers(machine):
    """Return the user, group and root directory of the processes that serve requests."""
    return set(
        machine.run("""master=$(cat /run/haproxy.pid)
        for pid in $(cat /proc/$master/task/$master/children); do
            echo $(awk '/^[UG]id/ { print $3 }' /proc/$pid/status) $(readlink /proc/$pid/root)
        done""").splitlines()
    )


CONFINED = {f"{USERS['haproxy']} {USERS['haproxy']} /var/lib/haproxy"}


def haproxy_info(machine, path):
    with socket.socket(socket.AF_UNIX) as stats:
        stats.settimeout(SOON_S)
        stats.connect(str(machine.file(path)))
        stats.sendall(b"show info\n")
        return stats.makefile().read()


def wait_for_log(log, text):
    log.settimeout(SOON_S)
    assert any(text in log.recv(4096).decode() for _ in range(100))


@pytest.mark.parametrize("kind", OWN)
def test_haproxy_proxies_over_each_kind_of_address_that_the_machine_has(cluster, boot, kind):
    machine = boot(kind)
    machine.run("systemctl start haproxy")
    done = machine.attempt(handler_of(machine, "haproxy"))
    assert done.returncode == 0 and "left out" not in done.stderr, done.stderr
    assert f"\n    server web_1 {HOSTS['web_1']}:8080 check\n" in machine.file(HAPROXY_CFG).read_text()
    wait_until_balanced(cluster, machine, OWN[kind], reachable(WEB, kind))


def test_haproxy_keeps_all_settings_of_debians_file(machine):
    def settings():
        text = machine.file(HAPROXY_CFG).read_text()
        lines = (" ".join(line.partition("#")[0].split()) for line in text.splitlines())
        return {re.sub(r"^(timeout .*)000$", r"\1s", line) for line in lines}

    debians = settings()
    follow(machine, "haproxy")
    assert debians - settings() == set()
    assert not any(line.startswith("maxconn") for line in settings() - debians)


def test_haproxy_serves_without_root_in_its_chroot_and_logs(cluster, machine):
    follow(machine, "haproxy")
    hide_beside(machine, HAPROXY_CFG, "nonsense\n")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(machine.file("/var/lib/haproxy/dev/log")))  # as Debian's unit provides it
        machine.run("chmod 666 /var/lib/haproxy/dev/log && systemctl start haproxy")
        wait_until(lambda: request(cluster.host, OWN["both"][0], path="/logged")[0] == 200, machine.log, SOON_S)
        assert haproxy_workers(machine) == CONFINED
        wait_for_log(log, "GET /logged")
    assert "Name: HAProxy" in haproxy_info(machine, "/run/haproxy/admin.sock")


def test_haproxy_is_as_safe_without_the_directories_that_only_debian_has(cluster, machine):
    machine.run("rm -r /etc/haproxy/errors /run/haproxy /var/lib/haproxy/dev")
    follow(machine, "haproxy")
    with machine.host.inside(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as log:
        log.bind(("127.0.0.1", 514))
        machine.run("systemctl start haproxy")
        wait_until_balanced(cluster, machine, OWN["both"])
        assert haproxy_workers(machine) == CONFINED
        wait_for_log(log, "GET / ")
    assert "Name: HAProxy" in haproxy_info(machine, "/var/lib/haproxy/stats")


def test_haproxy_opens_no_socket_for_ipv6_if_the_kernel_shows_none(cluster, machine):
    machine.run("mount -t tmpfs none /proc/sys/net")
    follow(machine, "haproxy")
    machine.run("systemctl start haproxy")
    wait_until_balanced(cluster, machine, OWN["both"][:1])
    assert request(cluster.host, OWN["both"][1])[0] == 0


def test_haproxy_does_not_repeat_a_post_that_a_server_may_have_carried_out(cluster, machine):
    follow(machine, "haproxy")
    machine.run("systemctl start haproxy")
    wait_until_balanced(cluster, machine, OWN["both"][:1])
    assert request(cluster.host, OWN["both"][0], "POST", "/crash")[0] == 502
    assert cluster.count("POST /crash") == 1


# nginx

MEMBERS_CONF = "/etc/nginx/conf.d/members.conf"


def use_upstream(machine):
    edit(machine, "/etc/nginx/sites-available/default", "try_files $uri $uri/ =404;", "proxy_pass http://web;")


@pytest.mark.parametrize("kind", OWN)
def test_nginx_proxies_over_each_kind_of_address_that_the_machine_has(cluster, boot, kind):
    machine = boot(kind)
    machine.run("systemctl start nginx")
    hide_beside(machine, MEMBERS_CONF, "nonsense\n")
    follow(machine, "nginx")
    use_upstream(machine)
    machine.run("systemctl try-reload-or-restart nginx")
    wait_until_balanced(cluster, machine, OWN[kind], reachable(WEB, kind))


def test_nginx_gets_its_first_file_although_a_site_needs_the_upstream_already(cluster, machine):
    machine.run("systemctl start nginx")
    use_upstream(machine)
    follow(machine, "nginx")
    wait_until_balanced(cluster, machine, OWN["both"])


def test_a_file_that_nginx_refuses_is_rolled_back_although_the_reload_succeeds(machine):
    machine.run("systemctl start nginx")
    follow(machine, "nginx")
    good = machine.file(MEMBERS_CONF).read_text()
    edit(machine, "/etc/gossipd/nginx.j2", "upstream web {", "upstream web { nonsense;")
    assert machine.attempt(handler_of(machine, "nginx")).returncode != 0
    assert machine.file(MEMBERS_CONF).read_text() == good


# Copies of the recipes that select role=web


@pytest.mark.parametrize(("program", "path"), [("haproxy", HAPROXY_CFG), ("nginx", MEMBERS_CONF)])
def test_todays_handler_keeps_the_servers_with_role_web_until_the_service_exists(machine, program, path):
    for source in ROLE_RECIPES.glob(f"{program}.*"):
        shutil.copy(source, machine.file("/etc/gossipd"))
    follow(machine, program)
    before = machine.file(path).read_text()
    machine.file(f"/etc/gossipd/{program}.toml").unlink()
    done = machine.attempt(handler_of(machine, program).replace("--service web", "--service shop"))
    assert done.returncode != 0 and "shop" in done.stderr
    assert machine.file(path).read_text() == before


# dnsmasq

NAMED = {name: host for name, host in HOSTS.items() if not name.endswith(".")}


def ask(cluster, server, name, kind):
    """Return the addresses in the DNS response, or its response code if it has none."""
    query = dns.message.make_query(f"{name}.members.internal", kind)
    with suppress(dns.exception.Timeout, OSError), cluster.host.inside():
        response = dns.query.udp(query, server, timeout=1.0)
        found = " ".join(record.to_text() for records in response.answer for record in records)
        return found or dns.rcode.to_text(response.rcode())


def wait_for_answers(cluster, servers, expected):
    def answers():
        return [
            {name: ask(cluster, server, name, "AAAA" if ":" in host else "A") for name, host in expected.items()}
            for server in servers
        ]

    wait_until(lambda: answers() == [expected] * len(servers), lambda: str(answers()), SOON_S)


@pytest.mark.parametrize("kind", OWN)
def test_dnsmasq_answers_for_the_members_and_follows_them_without_another_restart(cluster, boot, kind):
    machine = boot(kind)
    machine.run("systemctl start dnsmasq")
    follow(machine, "dnsmasq")
    wait_for_answers(cluster, OWN[kind], NAMED)
    assert ask(cluster, OWN[kind][0], "six", "A") == "NOERROR"  # and no other server is asked
    started = machine.file("/run/dnsmasq.pid").read_text()
    edit(machine, "/etc/gossipd/dnsmasq.j2", "in members", 'in members if m.name != "bare"')
    follow(machine, "dnsmasq")
    wait_for_answers(cluster, OWN[kind], NAMED | {"bare": "NXDOMAIN"})
    assert machine.file("/run/dnsmasq.pid").read_text() == started


def test_dnsmasq_answers_if_its_directory_was_missing_at_its_start_and_the_first_restart_failed(cluster, machine):
    machine.run("echo hostsdir=/etc/dnsmasq.members >>/etc/dnsmasq.conf; systemctl start dnsmasq")
    machine.file("/run/systemctl.fails").touch()
    failed = machine.attempt(handler_of(machine, "dnsmasq"))
    machine.file("/run/systemctl.fails").unlink()
    follow(machine, "dnsmasq")
    wait_for_answers(cluster, OWN["both"], NAMED)
    assert failed.returncode != 0 and not list(machine.file("/etc/dnsmasq.d").glob("*.conf"))


def test_dnsmasq_reads_no_hidden_file_at_its_start_or_later(cluster, machine):
    follow(machine, "dnsmasq")
    hide_beside(machine, "/etc/dnsmasq.members/hosts", "10.47.0.99 early.members.internal\n")
    machine.run("systemctl start dnsmasq")
    wait_for_answers(cluster, OWN["both"], NAMED | {"early": "NXDOMAIN"})
    hide_beside(machine, "/etc/dnsmasq.members/hosts", "10.47.0.99 late.members.internal\n")
    machine.file("/etc/dnsmasq.members/last").write_text("10.47.0.98 last.members.internal\n")
    wait_for_answers(cluster, OWN["both"], {"last": "10.47.0.98", "late": "NXDOMAIN"})


# /etc/hosts

OWN_LINES = """127.0.0.1\tlocalhost
127.0.1.1\tbare.example.org bare
# {{ managed }} by {% nobody %} {# büro
  192.0.2.7 NAS.example.org   # upper

::1\tlocalhost ip6-localhost ip6-loopback
ff02::1\tip6-allnodes"""
NOT_OWN = {name: {HOSTS[name]} for name in ("web_1", "six", "beyond", "below", "upper", "lines", "every", "all", "web")}


def resolve(machine, names):
    return {
        name: {line.split()[0] for line in machine.attempt(f"getent ahosts {name}").stdout.splitlines()}
        for name in names
    }


def test_members_resolve_and_do_not_override_existing_host_names(machine):
    machine.file("/etc/hosts").write_text(OWN_LINES)
    before = resolve(machine, ["ip6-allnodes", "localhost.", "a.localhost", *HOSTS])
    assert before["bare"] == {"127.0.1.1"}
    follow(machine, "hosts")
    assert resolve(machine, before) == before | NOT_OWN
    text = machine.file("/etc/hosts").read_text()
    assert text.startswith(OWN_LINES + "\n") and "# ip6-localhost is left out" in text
    assert follow(machine, "hosts") == "" and machine.file("/etc/hosts").read_text() == text


def test_later_edits_of_etc_hosts_are_kept_and_departed_members_removed(machine):
    machine.file("/etc/hosts").write_text(OWN_LINES)
    follow(machine, "hosts")
    machine.run("echo '192.0.2.8 printer' >>/etc/hosts; sed -i /NAS/d /etc/hosts")
    machine.run(handler_of(machine, "hosts").replace("--failed", "--failed --tag role=web"))
    assert resolve(machine, ["printer", "nas.example.org", "upper", "six"]) == {
        "printer": {"192.0.2.8"},
        "nas.example.org": set(),
        "upper": set(),
        "six": {HOSTS["six"]},
    }


def test_without_own_lines_localhost_is_still_this_machine(machine):
    follow(machine, "hosts")
    assert resolve(machine, ["localhost", "ip6-localhost", "LocalHost.", "localhost.localdomain", *NOT_OWN]) == {
        "localhost": {"127.0.0.1", "::1"},
        "ip6-localhost": {"::1"},
        "LocalHost.": set(),
        "localhost.localdomain": set(),
        **NOT_OWN,
    }


def test_members_from_the_earlier_hosts_recipe_are_not_kept_as_local_lines(machine):
    machine.file("/etc/hosts").write_text(
        "# written by gossipctl render: change /etc/gossipd/hosts.j2\n"
        f"127.0.0.1\tlocalhost\n192.0.2.8\tprinter\n\n{HOSTS['upper']}\tupper\n"
    )
    follow(machine, "hosts")
    machine.run(handler_of(machine, "hosts").replace("--failed", "--failed --tag role=web"))
    assert resolve(machine, ["printer", "upper"]) == {"printer": {"192.0.2.8"}, "upper": set()}


def test_the_recipe_with_marked_lines_still_works_and_todays_takes_them_over(machine):
    hosts = machine.file("/etc/hosts")
    hosts.write_text(OWN_LINES)
    follow(machine, "hosts")
    expected = hosts.read_text()
    hosts.write_text(OWN_LINES)
    for recipes in ROLE_RECIPES, RECIPES:
        for source in recipes.glob("hosts.*"):
            shutil.copy(source, machine.file("/etc/gossipd"))
        follow(machine, "hosts")
        machine.file("/etc/gossipd/hosts.j2").write_text("")
        assert machine.attempt(handler_of(machine, "hosts")).returncode == 1
        assert resolve(machine, NOT_OWN) == NOT_OWN
    assert hosts.read_text() == expected


def test_the_template_alone_refuses_to_replace_etc_hosts(machine):
    machine.file("/etc/hosts").write_text(OWN_LINES)
    done = machine.attempt(f"gossipctl render {RECIPES}/hosts.j2 /etc/hosts")
    assert done.returncode != 0 and machine.file("/etc/hosts").read_text() == OWN_LINES


# Munin

AS_MUNIN = "setpriv --reuid munin --regid munin --clear-groups /usr/share/munin"


@pytest.mark.parametrize("directory", ["/etc/munin/munin-conf.d", *sized([], ["/etc/munin/conf.d"])])
def test_munin_fetches_from_the_members_whatever_its_directory_is_called(machine, directory):
    edit(
        machine,
        "/etc/munin/munin.conf",
        "includedir /etc/munin/munin-conf.d",
        f"#includedir /nowhere\n includedir\t{directory}  # ours\nhtmldir /var/lib/munin",
    )
    follow(machine, "munin")
    assert machine.file(f"{directory}/members.conf").exists()
    hide_beside(machine, f"{directory}/members.conf", f"[hidden;hidden]\naddress {HOSTS['bare']}\n")
    # with its child processes, munin-update waits 10 s at the end
    machine.run(f"{AS_MUNIN}/munin-update --nofork && {AS_MUNIN}/munin-limits && {AS_MUNIN}/munin-html")
    fetched = re.findall(r"^(.*):load.graph_title (.*)$", machine.file("/var/lib/munin/datafile").read_text(), re.M)
    assert dict(fetched) == {f"shop;{name.replace('_', '-')}": HOSTS[name] for name in ("web_1", "six", "localhost")}
    assert machine.file("/var/lib/munin/shop/six/index.html").exists()


def test_without_an_includedir_the_recipe_for_munin_fails_and_says_why(machine):
    edit(machine, "/etc/munin/munin.conf", "\nincludedir", "\n#includedir")
    done = machine.attempt(handler_of(machine, "munin"))
    assert done.returncode != 0 and "includedir" in done.stderr


# Prometheus


def test_prometheus_scrapes_all_members(machine):
    job = re.findall(r"^# (  .*\n)", (RECIPES / "prometheus.toml").read_text(), re.M)
    with machine.file("/etc/prometheus/prometheus.yml").open("a") as config:
        config.write("".join(job) + "    scrape_interval: 1s\n")
    hide_beside(machine, "/etc/prometheus/members.json", json.dumps([{"targets": [f"{HOSTS['bare']}:8080"]}]))
    machine.run(
        "prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path /run/metrics "
        "--web.listen-address 127.0.0.1:9090 >/run/services.log 2>&1 &"
    )
    follow(machine, "prometheus")

    def scraped():
        status, text = request(machine.host, "127.0.0.1", path="/api/v1/query?query=reached", port=9090)
        found = [one["metric"] for one in json.loads(text)["data"]["result"]] if status == 200 else []
        return {labels.get("node"): (labels["at"], labels.get("role", "")) for labels in found}

    expected = {name: (f"{HOSTS[name]} 9100", tags.get("role", "")) for name, tags in MEMBERS.items()}
    wait_until(lambda: scraped() == expected, lambda: f"{scraped()}\n{machine.log()}", SOON_S)


# Ansible

INVENTORY = "-i /etc/ansible/members.yml"


def test_ansible_knows_the_members_and_a_group_for_each_role_that_is_a_plain_name(machine):
    ansible = need_program("ansible-inventory", WHAT)
    follow(machine, "ansible")
    hide_beside(machine, "/etc/ansible/members.yml", "all: {hosts: {hidden: }}\n")
    for inventory in (INVENTORY, "-i /etc/ansible"):
        found = json.loads(machine.run(f"{ansible} {inventory} --list"))
        hosts = {name: variables["ansible_host"] for name, variables in found["_meta"]["hostvars"].items()}
        assert hosts == {
            name + "~member" * (name in ("all", "web")): host for name, host in HOSTS.items() if name != "localhost"
        }
        groups = {name: set(group["hosts"]) for name, group in found.items() if "hosts" in group}
        assert groups == {
            "web": {"web_1", "six", "beyond", "below"},
            "Web": {"upper"},
            "é" * 200: {"nas.example.org"},
            "ungrouped": {
                "bare",
                "lines",
                "every",
                "all~member",
                "web~member",
                "ip6-localhost",
                "LocalHost.",
                "localhost.localdomain",
            },
        }


@pytest.mark.soak
def test_a_member_with_the_name_of_a_group_does_not_take_its_place(machine):
    ansible = need_program("ansible", WHAT)
    follow(machine, "ansible")
    for pattern, name in {"all": "bare", "web": "six", "web~member": "web~member"}.items():
        assert name in machine.run(f"{ansible} {INVENTORY} {pattern} --list-hosts").split()


def test_ansible_connects_to_the_members_and_localhost_stays_this_machine(boot, machine):
    ansible, members = need_program("ansible", WHAT), boot("members")
    machine.run("mkdir /run/home/.ssh && ssh-keygen -q -t ed25519 -N '' -f /run/home/.ssh/id_ed25519")
    shutil.copy(machine.file("/run/home/.ssh/id_ed25519.pub"), members.file("/run/keys"))
    members.run(
        "ssh-keygen -q -t ed25519 -N '' -f /run/key && "
        "/usr/sbin/sshd -f /dev/null -h /run/key -o AuthorizedKeysFile=/run/keys -E /run/services.log"
    )
    machine.file("/run/home/.ssh/known_hosts").write_text("* " + members.file("/run/key.pub").read_text())
    wait_until(lambda: members.log().count("Server listening") == 2, members.log, SOON_S)
    follow(machine, "ansible")
    said = machine.run(f"{ansible} {INVENTORY} web_1,six,localhost -m raw -a 'echo at $SSH_CONNECTION .'")
    reached = {name: words.split()[2:3] for name, words in re.findall(r"^(\S+) \| CHANGED.*\nat(.*)\.", said, re.M)}
    assert reached == {"web_1": [HOSTS["web_1"]], "six": [HOSTS["six"]], "localhost": []}
