"""The settings of services, of `once` and of the name server."""

from __future__ import annotations

import pytest

from gossipd.config.check_url import HTTP_BYTES_MAX
from gossipd.config.daemon_settings import CHECK_COUNT_MAX, UNIT_BYTES_MAX
from gossipd.config.loader import handlers_in, load
from gossipd.config.services import Service
from gossipd.core.services.labels import LABELS_BYTES_MAX, decode_labels
from gossipd.daemon.services.foreign_hosts import foreign_host_warnings
from gossipd.daemon.settings.validation import validate
from gossipd.daemon.settings.warnings import readable_key_warnings, room_warnings
from gossipd.errors import ConfigError

WEB = '[[service]]\nname = "web"\nport = 80\n'


@pytest.fixture
def read(tmp_path):
    def read(*texts):
        for number, text in enumerate(texts):
            (tmp_path / f"{number}.toml").write_text(text)
        config = load([str(tmp_path)])
        validate(config)
        return config

    return read


def test_services_accumulate_over_files_and_announce_themselves_as_starting(read, tmp_path):
    database = '[[service]]\nname = "db"\nport = 5432\nrun = "pg_isready"\nuser = "postgres"\ninterval = "5s"\n'
    alert = '[[handler]]\non = ["member-failed"]\nrun = "x"\nonce = "alert"\n'
    config = read(WEB + 'http = "/health?a=b"\nunit = "app@1.service"\n', database + alert)
    assert config.services == (
        Service("web", 80, http="/health?a=b", unit="app@1"),
        Service("db", 5432, run="pg_isready", user="postgres", interval_s=5.0),
    )
    assert [service.timeout_s for service in config.services] == [2.0, 5.0]
    assert config.managed_tags() == {
        "service:web": "80:down:starting",
        "service:db": "5432:down:starting",
        "once:alert": "yes",
    }
    assert handlers_in(str(tmp_path / "1.toml")) == [*config.handlers, config.services[1].script]


def test_an_empty_check_as_from_an_unset_template_variable_gets_a_warning(read):
    [notice] = read(WEB + 'run = ""').notices
    assert notice.endswith("0.toml:4: service.run: is empty, so the check is only a TCP connection")
    assert read(WEB + 'run = ""\nhttp = "/"').notices == read(WEB).notices == ()


def test_a_name_is_unique_across_files(read):
    with pytest.raises(ConfigError, match=r"1.toml:2: service.name: the name web is already used by .*0.toml:2"):
        read(WEB, WEB)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[[service]]\nname = "web"\n', r'0.toml:1: service: missing key "port"'),
        ("[[service]]\nport = 80\n", 'missing key "name"'),
        (WEB.replace("[[service]]", "[service]"), r"expected tables, each written as \[\[service\]\]"),
        (WEB.replace("[[service]]", "[[services]]"), r"did you mean service\?"),
        (WEB + WEB.replace("web", "db") + WEB, r"0.toml:8: service.name: the name web is already used by .*0.toml:2"),
        (WEB.replace("web", "Web"), "lowercase letters"),
        (WEB.replace("web", "my_web"), "lowercase letters"),
        (WEB.replace("web", "w" * 33), "at most 32"),
        (WEB.replace("80", '"80"'), "an integer from 1 to 65535, not '80'; remove the quotes"),
        (WEB.replace("80", "65536"), "an integer from 1 to 65535"),
        (WEB + 'http = "health"', 'a path such as "/health"'),
        (WEB + 'http = "shop.test/health"\ntls_verify = false', "must begin with /, http:// or https://$"),
        (WEB + 'http = "https://ann:secret@shop.test/"', '/health"; a check cannot log in'),
        (WEB + 'http = "https:///health"', "its host is not"),
        (WEB + 'http = "https://a..b/"', "its host is not"),
        (WEB + 'http = "https://[::1::]/"', "its host is not"),
        (WEB + 'http = "https://a:65536/"', "its port must be"),
        (WEB + 'http = "https://a:/"', "its port must be"),
        (WEB + 'http = "https://a/b c"', "percent-encoded"),
        (WEB + 'http = "/ "', "remove the whitespace around it"),
        (WEB + 'http = "/"\ntls_verify = false', "tls_verify: is only for"),
        (WEB + 'tls_verify = "ca.pem"', "absolute path of a CA file"),
        (WEB + 'tls_verify = "false"', "remove the quotes"),
        (WEB + 'timeout = "2"', "remove the quotes"),
        (WEB + 'run = ["true"]', "remove the square brackets"),
        (WEB + 'run = "x"\nuser = 33', "put quotes around it"),
        (WEB + "rise = 2.0", "without a decimal point"),
        (WEB + "rise = 0", "from 1 to"),
        (WEB + f"fall = {CHECK_COUNT_MAX + 1}", "from 0 to 1000"),
        (WEB + 'tags = ["v1", "v2.1"]', "service.tags: expected .*, not 'v2.1'"),
        (WEB + "meta = { version = 2 }", "service.meta: .* put quotes around 2"),
        (WEB + "labels = [true]", "service.labels: expected a list of strings"),
        ('[api]\nbind = ":8500"', "api.bind: needs api.token"),
        ('[api]\ntoken = "my secret"', "api.token: expected [^']*$"),
        ("[api]\nport = 8501", "api.port: .* bind = "),
        (WEB + 'tags = "canary"', "put square brackets around it"),
        ('[dns]\ndomain = ".internal"', "remove the leading dot"),
        ('[join]\nseeds = "web1"', "put square brackets around it"),
        (WEB + 'http = "/a\\r\\nHost: x"', "percent-encoded"),
        (WEB + f'http = "/{"a" * HTTP_BYTES_MAX}"', "it is longer than 1024 bytes"),
        (WEB + 'http = "/"\nrun = "true"', "run: cannot be combined with http"),
        (WEB + 'user = "nobody"', "user: is only for services with run"),
        (WEB + 'interval = "10ms"', "at least 100ms"),
        (WEB + 'unit = "../x"', "systemd service"),
        (WEB + 'unit = "a b"', "systemd service"),
        (WEB + 'unit = "docker.socket"', "systemd service"),
        (WEB + 'unit = "app@.service"', "systemd service"),
        (WEB + f'unit = "{"a" * (UNIT_BYTES_MAX + 1)}"', "systemd service"),
        ("[node]\nprotocol = 2\n" + WEB, "node.protocol: services, jobs and handlers with once need 3"),
        ('[node]\ntags = {"service:web" = "80"}\n' + WEB, "gossipd sets the tag service:web itself"),
        (f'[node]\ntags = {{x = "{"x" * 495}"}}\n' + WEB, "none for web: .* room for services"),
        ("".join(WEB.replace("web", f"web{number:02}") for number in range(43)), "42 of 43 .* none for web42:"),
        (WEB + WEB.replace("80", "81") + 'tags = ["canary"]', "0.toml:7: service.tags: .* share their tags"),
        (WEB + 'address = "::1"\n' + WEB + 'address = "[0::1]"', "needs another port or address"),
        *(
            (WEB + f'address = "{text}"', "service.address: expected the IP address")
            for text in ("db.example:80", "10.0.0.9:5432", "0.0.0.0", "::", "fe80::1%eth0", "224.0.0.1", "10.0.0.0/8")
        ),
        *(
            (WEB + f'address = "{text}"', "service.address: expected the IP address or host name")
            for text in (
                "10.9",
                "010.0.0.1",
                "0x7f",
                "10.0.0.256",
                "-x",
                "a..b",
                "a b",
                "https://db",
                "a." * 128,
                "$(id)",
            )
        ),
        ('[[handler]]\nrun = "x"\nonce = "alert"', 'once: needs the key "on"'),
        (
            '[[handler]]\nrun = "x"\non = ["user", "query:x"]\nonce = "alert"',
            "only member events, user, members or trouble",
        ),
        ('[[handler]]\nrun = "x"\non = ["user"]\nunique = true', 'unique: needs the key "once"'),
        ('[[handler]]\nrun = "x"\non = ["members"]\nonce = "a"\nunique = true', "only user events"),
        ('[[handler]]\nrun = "x"\non = ["user"]\nonce = "a"\nunique = true\n' * 2, "give each job its own"),
        (
            '[[handler]]\nrun = "x"\non = ["user"]\nonce = "a"\noverdue = "30h"',
            "overdue: is only for handlers with unique",
        ),
        ('[[handler]]\nrun = "x"\non = ["isolated"]\nonce = "alert"', "only member events"),
        ('[[handler]]\nrun = "x"\non = ["user"]\nonce = true', 'such as "alert"'),
        ('[[handler]]\nrun = "x"\non = ["check"]', "handler.on: expected"),
        ('[dns]\nbind = "0.0.0.0"', "dns.bind: needs one address"),
        ('[dns]\nbind = "[::]:8600"', "dns.bind: needs one address"),
        ('[dns]\nbind = ":8600"', "dns.bind: needs one address"),
        ('[dns]\ndomain = "a..b"', "dns.domain: expected a domain"),
    ],
)
def test_a_mistake_is_named(read, text, message):
    with pytest.raises(ConfigError, match=message):
        read(text)


def test_the_keys_of_a_check_reach_the_service_and_the_timeout_reaches_its_command(read):
    config = read(WEB + 'http = "https://a:443"\ntls_verify = "/ca"\nfall = 3\nrise = 2')
    assert config.services == (Service("web", 80, http="https://a:443", tls_verify="/ca", fall=3, rise=2),)
    assert read(WEB + 'run = "x"\ninterval = 10\ntimeout = "500ms"').services[0].script.timeout_s == 0.5


def test_a_url_whose_implied_port_is_not_that_of_the_service_gets_a_warning(read):
    [notice] = read(WEB + 'http = "https://shop.test/"').notices
    assert "goes to port 443 and not to 80" in notice
    assert read(WEB + 'http = "https://shop.test:443/"').notices == read(WEB + 'http = "http://a/"').notices == ()


def test_the_tags_of_an_instance_leave_the_tag_of_its_service_unchanged(read):
    config = read(WEB + 'tags = ["v2", "canary", "v2"]\n[[service]]\nname = "db"\nport = 1\ntags = []')
    assert config.managed_tags() == {
        "service:web": "80:down:starting",
        "service:db": "1:down:starting",
        "tags:web": "v2,canary",
    }


@pytest.mark.parametrize(
    ("texts", "bind"),
    [([""], ""), (["[api]"], "127.0.0.1"), (['api.bind = "::1"', "[api]"], "::1"), (["[api]", 'api.bind = ""'], "")],
)
def test_the_table_alone_starts_the_api_on_loopback(read, texts, bind):
    assert read(*texts).api.bind == bind


def test_a_token_permits_any_address_and_must_not_be_public(read, tmp_path):
    config = read('[api]\nbind = "0.0.0.0"\ntoken = "secret"')
    (tmp_path / "0.toml").chmod(0o644)
    assert len(list(readable_key_warnings(config))) == 1


def test_labels_are_limited_and_equal_ones_give_equal_tags(read):
    def tag(text):
        return read(WEB + text).managed_tags()["blob:services"]

    assert tag('meta = { a = "1", b = "2" }') == tag('[service.meta]\nb = "2"\na = "1"') != tag('meta = { a = "1" }')
    longest = "x" * (LABELS_BYTES_MAX - 23)
    assert len(tag(f'labels = ["{longest}"]')) == 48
    with pytest.raises(ConfigError, match=f"of web take {LABELS_BYTES_MAX + 1} bytes"):
        tag(f'labels = ["{longest}x"]')


def test_instances_share_the_labels_and_meta_of_the_last_table_that_has_them(read):
    config = read(WEB + 'labels = ["a"]\nmeta = {v = "1"}', WEB + 'address = " ::FFFF:10.0.0.9"\nmeta = {v = "2"}')
    assert config.managed_tags()["service:web"] == "80:down:starting:80/starting,80@10.0.0.9/starting"
    assert decode_labels(config.labels_blob()) == {"web": (("a",), (("v", "2"),))}
    (notice,) = config.notices
    assert "1.toml:5: service.meta: differs" in notice


@pytest.mark.parametrize(("host", "warnings"), [("10.0.0.9", 0), ("db.example", 0), ("127.0.0.1", 0), ("10.0.0.8", 1)])
def test_a_url_may_name_the_address_of_its_instance(read, host, warnings):
    assert len([*foreign_host_warnings(read(WEB + f'address = "10.0.0.9"\nhttp = "http://{host}/"'))]) == warnings


@pytest.mark.parametrize(("count", "name", "tags"), [(25, "backup", []), (10, "node-export", ["exporter", "internal"])])
def test_the_documented_numbers_of_services_fit(read, count, name, tags):
    tables = (f'[[service]]\nname = "{name}{n:02}"\nport = 65535\ntags = {tags}\nmeta.v = "1"\n' for n in range(count))
    config = read(f'node.tags.x = "{"x" * 45}"\n' + "".join(tables))
    (warning,) = room_warnings(config, config.serf_config().tags)
    assert warning.endswith(f"{name}{count - 1:02}")


@pytest.mark.parametrize("name", ["db", "1db.example", "Shop-1.c9x_a.eu-west-1.rds.example.", " db.example "])
def test_an_address_may_be_a_host_name(read, name):
    config = read(WEB + f'address = "{name}"\n' + WEB + 'address = "other.example"')
    assert config.host_names == [name.strip().lower(), "other.example"]
