"""Which scripts plainly store or ignore their input."""

from __future__ import annotations

import shlex

import pytest

from gossipd.ctl.commands.exec.input_use import NESTING_MAX, InputUse, find_input_use


@pytest.mark.parametrize(
    "script",
    [
        *("cat >f", "cat>f", "cat - >>'a b'", ">f /bin/cat", "cat 2>&1 1>f", "cat \\\n >$(hostname).conf"),
        *("tee f", "sudo -u app tee -a f >/dev/null", "cat | gzip | sudo tee f", "A=1 timeout 5 dd of=f bs=1M"),
        *("cd d && cat >f; reload", "false || cat >f", "(umask 77; cat >f)", "{ date; cat; } >f", "bash -ec 'cat >f'"),
        *("if true; then cat >f; fi", "#!/bin/sh\n# it's new\ncat >f", "cat >a <<E\nit's\nE\ncat >f"),
        *("sed 's/a/b/' >f", "base64 -d >f", "head -n 5 >f", "install -m 644 /dev/stdin f", "crontab -", "tar xzC d"),
        *("sed -e s/a/b/ -e s/c/d/ >f", "iconv -t utf8 >f", "awk -F : 1 >f", "cat - footer >f", "tar -xf - -C d"),
        *("jq -e . >f", "jq .host-name >f", "grep -v my-server >f", "grep -e --- >f"),
        *("grep -ve x >f", "cut --delimiter=, -f1 >f", "tr a -_ >f", "dd if=/dev/stdin >f", "gzip --stdout - >f"),
        *('echo "$(cat)" >f', 'echo "$(</dev/stdin)" >f', "cat </dev/stdin >f", "cat <&0 >f", "tr a b >f"),
        *("cut -d , -f1 >f", "cut -d '-' -f 2 >f", "sort -k 2 >f", "head -n 999 >f", "awk '{ print $1 }' >f"),
        *("su - app -c 'cat >f'", "sudo -u test tee f", "bash -o pipefail -c 'tee f'"),
        *("base64 --decode >f", "grep -v x >f", "jq -r .a >f", "awk -F: 1 >f", "dd bs=1M >f", "cat header - >f"),
        *("flock -w $T reboot tee f", "flock lock -c 'cat >f'", "sudo chroot /mnt tee f", "# or use <<END\ncat >f"),
        *("flock -n lock cat >f", "chroot --userspec app /srv/test tee f", "names=(); cat >f"),
        *("base64 --decode - -i >f", "gzip --best - -c >f", "cat --number - a >f", "cut --delimiter - -f 2 >f"),
        *("grep --invert-match x >f", "sort --unique /dev/stdin a >f", "sort --unique - a >f"),
        *("tail -1c >f", "gzip -9c >f", "sort a --unique - >f", "head --quiet - a >f", "jq . a --raw-output - >f"),
        *(
            command.format(path)
            for command in ("dd if={} of=f", "dd if={} >f", "tar xf {}", "tar -x --file={}", "cp {} f", "cat a {} >f")
            for path in ("/dev/stdin", "/dev/fd/0", "/proc/self/fd/0")
        ),
    ],
)
def test_a_script_that_stores_its_input(script):
    assert find_input_use(script) is InputUse.STORES


@pytest.mark.parametrize(
    "script",
    [
        *("uptime", "sudo systemctl restart tee", "echo 'cat >f' # ; tee f", "echo $(hostname) >>f"),
        *("date | tee f", "date |\n tee f", "cat <a >f", "cat >f <<<x", "cat >f <<-'E'\ntee f\n\tE", "exec <a; cat >f"),
        *("date | (cd d; cat >f)", "{ cat >f; } <a", "date | sh -c 'cat >f'"),
        *("sudo -u app uptime", "sudo -n echo 'cat >f'", "flock -n lock date", "env", "cp a b", r'echo "\$(cat)"'),
    ],
)
def test_a_script_that_ignores_its_input(script):
    assert find_input_use(script) is InputUse.IGNORES


@pytest.mark.parametrize(
    "script",
    [
        *("tail -1c a >f", "head -20c a >f", "tail -5 a >f", "grep -3 x a >f"),
        *("./deploy", "date; psql", "sh", "sudo -s", "cat", "cat >/dev/null", "cat | wc -c", "echo $(head -1) >f"),
        *("tar xzf a", "tee /dev/null", "chroot /srv/test psql", "dd if=a of=f", "tar cf - d >f", "tar -x -f a"),
        *("exec > >(tee log); date", "#!/usr/bin/python3\ntee = 1", "while read x; do echo $x; done"),
        *("log() { tee f; }; date | log", "function log { cd d; tee f; }; date | log", "command -v tee sponge"),
        *("env -i ./import test", "sudo -u test psql", "sudo -n deploy set", "sudo -E git grep x >f", "chroot /mnt"),
        *("flock l a -c date", "sudo which cat >f", "sudo apt-get install jq >f", "systemctl edit --stdin a"),
    ],
)
def test_any_other_script_is_unknown(script):
    assert find_input_use(script) is InputUse.UNKNOWN


@pytest.mark.parametrize(
    "command",
    [
        *("cut -d '-' -f 2 a", "sort -t - -k 2 a", "awk -F - '{ print $2 }' a", "grep -e - a", "grep -- - a", "cat $1"),
        *("grep -r x", "jq -n 1", "jq --null-input 1", "sort --files0-from=a", "sed --help", "awk 'BEGIN { print 1 }'"),
        *("cat 1", "grep -ex a", "grep -c 500 a", "cat -- -a", "sed -e s/a/b/ a", "sort -n 12", "dd if=a"),
        *("grep -e --- a", "grep -e --x a", "awk -F --- 1 a", "grep -e '' a", "grep --recursive x", "jq -rn 1"),
        *("grep -vex a", "grep --regexp=x a", "cut --delimiter - -f 2 a", "cut -df -f 1 a", "cut -d", "sort -u a"),
        *("cut -f2 a --output-delimiter -", "grep --count - a", "grep --regexp - a", "grep --directories=recurse x"),
        *("dd if=-old", "dd if=-old of=b", "dd if=/srv/fd/01.img of=b"),
        *("sort --field-separator - a", "awk --field-separator - 1 a", "iconv --output - a", "cut --delim - -f1 a"),
    ],
)
def test_a_filter_whose_arguments_may_name_another_source_is_unknown(command):
    assert find_input_use(f"{command} >f") is InputUse.UNKNOWN


def test_nested_shells_are_examined_up_to_a_limit():
    script = "cat >f"
    for expected in [InputUse.STORES] * NESTING_MAX + [InputUse.UNKNOWN]:
        script = f"sh -c {shlex.quote(script)}"
        assert find_input_use(script) is expected


@pytest.mark.parametrize(
    "before",
    [
        """echo "${x:-"it's"}";""",
        """echo "${x:-"item #1"}";""",
        """echo "${x//'"'/}";""",
        "echo ${x:-a #b} $(echo ${x:-'}'} in any case);",
        """echo "$(case a in a) echo '"';; (b) true;; esac)";""",
        "echo $$ $# ${#x} $(true)#a 'b'#c;",
        r"echo ${x:-$'a\'b'};",
        "(true)#it's\n",
        "echo a\\ #b;",
    ],
)
def test_neither_nested_quotes_nor_a_hash_hide_the_next_command(before):
    assert find_input_use(f"{before} cat >file; echo 'done'") == InputUse.STORES
