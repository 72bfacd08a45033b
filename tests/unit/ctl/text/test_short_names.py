"""Tests how long names lose what they share."""

from __future__ import annotations

import io
import re
from random import Random
from time import process_time

import pytest

from gossipd.ctl.text.short_names import NameShortener, shorten_names
from gossipd.text import display_width

DOMAIN = ".eu-central-1.compute.internal"
EC2 = [f"ip-10-0-{10 + number // 100}-{100 + number % 100}{DOMAIN}" for number in range(299)]
GKE = [f"gke-shop-production-{pool}-pool-3f2a1b9c-{node}" for pool in ("default", "highmem") for node in ("x7k2", "q9")]


def shorten(names, width):
    return list(shorten_names(names, width, "…").values())


@pytest.mark.parametrize(
    ("width", "short"),
    [
        (44, "ip-10-0-10-100.eu-central-1.compute.internal"),
        (43, "ip-10-0-10-100.eu-central-1.compute…"),
        (30, "ip-10-0-10-100.eu-central-1…"),
        (20, "ip-10-0-10-100…"),
        (0, "…10-100…"),
    ],
)
@pytest.mark.parametrize("others", [[], ["bastion"], ["bastion.example.com"], GKE])
def test_names_lose_only_as_much_as_the_width_requires_whatever_other_schemes_there_are(width, short, others):
    assert shorten(EC2 + others, width)[0] == short


def test_a_name_of_another_form_loses_the_shared_domain_too():
    assert shorten([f"bastion{DOMAIN}", *EC2], 20)[:2] == ["bastion…", "ip-10-0-10-100…"]


@pytest.mark.parametrize(
    ("domain", "kept"),
    [
        (".eu-west-1.compute.internal", ".eu-west-1…"),
        (".us-gov-west-1.compute.internal", ".us-gov-west-1…"),
        (".ec2.internal", ".ec2…"),
    ],
)
def test_a_region_that_differs_stays(domain, kept):
    names = [*EC2, f"ip-10-0-20-1{domain}", f"ip-10-0-20-2{domain}"]
    short = shorten(names, 5)
    assert short[0].endswith("10-100.eu-central-1…") and short[-1].endswith(f"20-2{kept}")


def test_names_without_dots_lose_their_start_and_then_their_middle():
    assert shorten(GKE, 30)[0] == "…default-pool-3f2a1b9c-x7k2"
    assert shorten(GKE, 15) == ["…default…x7k2", "…default…q9", "…highmem…x7k2", "…highmem…q9"]


def test_a_word_that_tells_one_form_from_another_stays():
    names = GKE + [f"gke-shop-production-highmem-v2-pool-77aa01bc-{node}" for node in ("a1", "b2")]
    assert shorten(names, 0)[-1] == "…highmem-v2…b2"


def test_names_that_share_only_their_middle_lose_that():
    names = ["alpha-in-the-same-rack-1", "beta-in-the-same-rack-2", "bastion"]
    assert shorten(names, 12) == ["alpha-in…1", "beta-in…2", "bastion"]


def test_a_name_that_is_the_start_of_another_keeps_a_word():
    assert shorten(["shop-production-db", "shop-production-db-replica"], 3) == ["…db", "…replica"]
    assert shorten(["db.shop.example.com", "db.shop.example.com.old"], 6) == ["db…com", "db…old"]


def test_a_long_word_is_cut_between_characters_but_not_inside_a_number():
    assert shorten(["x" * 250 + "101", "x" * 250 + "102"], 6) == ["…xx101", "…xx102"]
    assert shorten(["東京" * 10 + "01", "東京" * 10 + "02"], 8) == ["…東京01", "…東京02"]


def test_a_name_that_shares_nothing_stays_whole():
    assert shorten(EC2[:1], 10) == EC2[:1]
    assert shorten([], 10) == []


def test_hosts_can_be_kept():
    assert NameShortener(EC2, "…").without_domains()[EC2[0]] == "ip-10-0-10-100…"


@pytest.mark.parametrize(("encoding", "mark"), [("utf-8", "…"), ("ascii", "..."), ("latin-1", "...")])
def test_the_mark_is_one_that_standard_output_can_encode(monkeypatch, encoding, mark):
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(io.BytesIO(), encoding))
    assert shorten_names(EC2, 20)[EC2[0]] == f"ip-10-0-10-100{mark}"


def test_ten_thousand_names_take_little_time():
    names = [f"ip-10-0-{number // 250}-{number % 250}{DOMAIN}" for number in range(10_000)]
    started = process_time()
    assert len(set(shorten(names, 20))) == len(names)
    assert process_time() - started < 3


@pytest.mark.parametrize("seed", range(1, 5))
def test_short_names_are_distinct_parts_of_their_names_in_any_order(seed):
    rng = Random(seed)
    words = ["web", "db", "production", "eu", "1", "2", "10", "", "…", "東京", "e\u0301", "x" * 25, "internal"]

    def phrase(count):
        return "".join(rng.choice(words) + rng.choice("--._") for _ in range(rng.randrange(count)))

    for _ in range(50):
        schemes = [(phrase(4), phrase(3), phrase(4)) for _ in range(rng.randint(1, 3))]
        names = {phrase(3).join(rng.choice(schemes)) + rng.choice(words) for _ in range(rng.randint(1, 12))}
        names = sorted(names)
        width = rng.randrange(50)
        short = shorten_names(names, width, "…")
        assert len(set(short.values())) == len(names)
        assert shorten_names(rng.sample(names, len(names)), width, "…") == short
        for name in names:
            assert re.fullmatch(".*".join(map(re.escape, short[name].split("…"))), name)
            assert short[name] == name or display_width(name) > max(width, display_width(short[name]))
            for word in set(re.split("[-._]", name)) - {"x" * 25}:
                assert word in short[name] or any(word in other for other in names if other != name)


def test_an_address_has_no_domain_to_lose():
    names = ["10.1.2.3", "10.1.2.4"]
    assert list(NameShortener(names, "…").without_domains().values()) == names
    assert shorten(names, 0) == ["…2.3", "…2.4"]


def test_only_a_long_host_with_a_distinct_end_is_reduced_to_that():
    names = [
        *GKE[:3],
        "gke-shop-staging-pool-77aa01bc-m2zp.c.shop.internal",
        "production-frontend-web-01",
        "db-primary",
    ]
    assert NameShortener(names, "…").ends(5) == {
        GKE[0]: "…default-pool-3f2a1b9c-x7k2",
        GKE[1]: "…3f2a1b9c-q9",
        GKE[2]: "…highmem-pool-3f2a1b9c-x7k2",
        names[3]: "…m2zp…",
        names[4]: "…web-01",
    }
