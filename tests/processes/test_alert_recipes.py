"""The recipes for alerts deliver the text of members as text. tests/troubles/alerts.py counts real mails."""

from __future__ import annotations

import json
import os
import subprocess
import threading
from email import message_from_string, policy
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from gossipd.config.loader import handlers_in
from tests.support.processes import ROOT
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


@pytest.mark.slow
@pytest.mark.parametrize("status", [200, 500])
def test_the_webhook_gets_one_code_block_and_a_refusal_is_a_failure(tmp_path, status):
    need_program("jq", "the webhook recipe")
    need_program("curl", "the webhook recipe")
    posted = []

    class Chat(BaseHTTPRequestHandler):
        def do_POST(self):
            posted.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"])
            self.send_response(status)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Chat) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        (tmp_path / "webhook.url").write_text(f"\ufeffhttp://127.0.0.1:{server.server_port}/hook \r\n")
        script = script_of("webhook").replace("/etc/gossipd", str(tmp_path))
        document = json.dumps({"summary": SUMMARY, "text": TEXT})
        done = subprocess.run(script, shell=True, input=document, text=True, env={"PATH": os.environ["PATH"]})
    assert (done.returncode == 0) == (status == 200)
    assert posted[0].count("`") == 6 and "<" not in posted[0] and posted[0].endswith("Bcc: other\nü\n```")
