"""The recipes for alerts deliver the text of members as text. tests/troubles/alerts.py counts real mails."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import threading
from email import message_from_string, policy
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from gossipd.config.loader import handlers_in
from tests.support.processes import ROOT, wait_until
from tests.support.require import need_program

SUMMARY = "Trouble: $(id) `id` %s \\n =?utf-8?q?x?= <!channel> ```"
TEXT = f"{SUMMARY}\nEND\n.\nBcc: other\nü"


def script_of(recipe):
    (handler,) = handlers_in(str(ROOT / f"packaging/examples/alert-{recipe}.toml"))
    return handler.script


def test_the_mail_has_the_text_and_the_exit_status_is_that_of_sendmail(tmp_path):
    (tmp_path / "sendmail").write_text("#!/bin/sh\ncat; exit 75\n")
    (tmp_path / "sendmail").chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.defpath}", "GOSSIPD_REASON": SUMMARY, "GOSSIPD_TEXT": TEXT}
    done = subprocess.run(script_of("mail"), shell=True, env=variables, capture_output=True, text=True)
    mail = message_from_string(done.stdout, policy=policy.default)
    assert (done.returncode, mail["Subject"], mail["Bcc"]) == (75, SUMMARY.replace("=?", "= ?"), None)
    assert done.stdout.endswith(f"\n\n{TEXT}\n")


class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.posts.append((self.path, self.headers.get_content_type(), body))
        if self.server.status:
            self.send_response(self.server.status)
            self.send_header("Location", "/moved/SECRET")
            self.end_headers()
            if self.server.status != 204:
                self.wfile.write(self.path.encode())


class Chat(HTTPServer):
    """A webhook that responds with `status`, or hangs up if that is 0."""

    status = 200

    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), Hook)
        self.posts = []
        self.url = f"http://127.0.0.1:{self.server_port}/SECRET"
        self.file = directory / "webhook.url"
        self.file.write_text(self.url)

    def alert(self, format="slack", summary=SUMMARY, text=TEXT, path=os.environ["PATH"]):
        """Run the recipe, and return the last line of its output if it fails."""
        script = script_of("webhook").replace("/etc/gossipd", str(self.file.parent))
        script = script.replace("format=slack", f"format={format}")
        document = json.dumps({"summary": summary, "text": text})
        done = subprocess.run(script, shell=True, input=document, text=True, env={"PATH": path}, capture_output=True)
        assert not done.stdout and "SECRET" not in done.stderr
        return done.stderr.splitlines()[-1] if done.returncode else None


@pytest.fixture
def chat(tmp_path):
    need_program("jq", "the webhook recipe")
    need_program("curl", "the webhook recipe")
    with Chat(tmp_path) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def shown(chat, format, **alert):
    """Send an alert, and return the text in its body."""
    assert chat.alert(format, **alert) is None
    body = chat.posts[-1][2]
    if format == "teams":
        assert len(body.encode()) < 20_000
        return "\n".join(block["inlines"][0]["text"] for block in json.loads(body)["attachments"][0]["content"]["body"])
    return body if format == "ntfy" else json.loads(body)["content" if format == "discord" else "text"]


@pytest.mark.slow
class TestWebhook:
    @pytest.mark.parametrize("status", [200, 202, 204, 299, 300, 301, 302, 307, 400, 404, 429, 500])
    def test_only_a_2xx_counts_as_delivered(self, chat, status):
        chat.status = status
        error = chat.alert()
        assert error is None if status < 300 else f"HTTP {status}" in error
        assert len(chat.posts) == 1

    def test_other_failures_name_their_cause(self, chat):
        chat.status = 0
        assert "curl: (52)" in chat.alert()
        assert chat.alert("irc").endswith("not irc")
        chat.file.write_text("SECRET\n")
        assert "has no URL" in chat.alert()
        chat.file.unlink()
        assert "is missing" in chat.alert()

    @pytest.mark.parametrize("missing", ["curl", "jq"])
    def test_a_missing_program_is_named(self, chat, tmp_path, missing):
        for name in {"curl", "jq", "tr", "sed", "grep", "tail"} - {missing}:
            (tmp_path / name).symlink_to(shutil.which(name))
        assert re.search(f"{missing}:.* not found", chat.alert(path=str(tmp_path)))

    @pytest.mark.parametrize("service", ["Slack", "Discord", "Teams", "ntfy"])
    def test_the_body_is_the_documented_one(self, chat, service):
        page = (ROOT / "docs/reference/gossipd-troubles.7.md").read_text()
        language, documented = re.search(rf"(?s)### {service}\n.*?```(\w+)\n(.*?)\n```", page).groups()
        assert chat.alert(service.lower(), "SUMMARY", "TEXT") is None
        ((_, content_type, body),) = chat.posts
        if language == "json":
            assert (content_type, json.loads(body)) == ("application/json", json.loads(documented))
        else:
            assert (content_type, body) == ("text/plain", documented)

    @pytest.mark.parametrize("format", ["slack", "mattermost", "discord"])
    def test_the_text_stays_in_one_code_block(self, chat, format):
        text = shown(chat, format)
        assert text.count("`") == 6 and "<" not in text and text.endswith("Bcc: other\nü\n```")

    @pytest.mark.parametrize("format", ["teams", "ntfy"])
    def test_plain_text_has_no_url_or_mention(self, chat, format):
        assert shown(chat, format, text="<at>all https://a.example").endswith("\u2039at>all https[:]//a.example")

    @pytest.mark.parametrize(("format", "limit"), [("slack", 3500), ("discord", 1980), ("teams", 4000), ("ntfy", 4000)])
    def test_a_long_text_is_cut_between_characters(self, chat, format, limit):
        assert "..." not in shown(chat, format, summary="S", text="x" * (limit - 3))
        for text in ("x" * (limit - 2), "\U0001f525" * 30_000, '<`"://' * 5000):
            cut = shown(chat, format, summary="S", text=text)
            assert "..." in cut and "\ufffd" not in cut and len(cut.encode()) <= limit + len("```\n...\n```")

    @pytest.mark.parametrize(("count", "end"), [(99, []), (100, ["..."])])
    def test_a_card_has_at_most_100_lines(self, chat, count, end):
        assert shown(chat, "teams", summary="S", text=('"' * 38 + "\n") * count).splitlines()[100:] == end

    @pytest.mark.parametrize(
        ("query", "sent"), [("", "?wait=true"), ("?a=1", "?a=1&wait=true"), ("?wait=1", "?wait=1")]
    )
    def test_discord_is_asked_to_confirm(self, chat, query, sent):
        chat.file.write_text(chat.url + query)
        assert (chat.alert("discord"), chat.posts[0][0]) == (None, "/SECRET" + sent)

    @pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
    @pytest.mark.parametrize(
        "form", ["{0} \r\n", "# {0}/old\n\n{0}\n{0}/next", 'URL="{0}"', "<{0}>", "{0}\u00a0", "\u201c{0}\u201d"]
    )
    def test_the_url_is_found_however_it_was_saved(self, chat, form, encoding):
        chat.file.write_text(form.format(chat.url), encoding=encoding)
        assert (chat.alert(), chat.posts[0][0]) == (None, "/SECRET")

    def test_a_missing_url_shows_at_setup_until_it_is_repaired(self, chat, lab, tmp_path):
        recipe = tmp_path / "alert.toml"
        text = (ROOT / "packaging/examples/alert-webhook.toml").read_text()
        recipe.write_text(text.replace("/etc/gossipd", str(tmp_path)).replace("30s", "1h"))
        chat.file.unlink()
        agent = lab.gossipd("ann", options=["--config", str(recipe)])
        agent.start()
        message = f"{chat.file} does not exist"
        status, _, warnings = agent.ctl("reload")
        assert status == 0 and message in warnings
        assert message in agent.ctl("status")[1]
        chat.file.write_text(chat.url)
        wait_until(lambda: "handler 1" not in agent.ctl("status")[1], "the trouble ends")
        assert chat.posts == []
