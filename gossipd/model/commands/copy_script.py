"""The shell script with which `gossipctl copy` replaces a file. It follows the rules of `gossipd/files/`.

The script may run as root in the directory of a user who swaps its entries at any time. It therefore verifies each step
after taking it:

* After each `cd`, the kernel must report the expected directory.
* A link must have the same inode and change time before and after it is read. A pause lets the kernel's clock advance.
* The old file is opened once, and is then used only through that descriptor.
* The new file is built in a directory of the script's own.

Only GNU's cp is known to copy ACLs and extended attributes. With other tools, the script uses Python if it can.
A mount point is recognized beforehand, because the mv of uutils would overwrite it without a way back.

As with `render`, the directory is locked, and checks follow `model/commands/file_checks.py`. The first check without {}
begins a trial: the file is installed, and restored if that check or a later one fails. The name of a backup begins with
a dot and ends in ~, because programs that read a whole directory skip one or the other.

The pieces of a large file (copy_pieces.py) are collected in a *stage*, a private directory whose name has the run ID
and a random part. The first piece creates it, and the others are written to their places in any order. A background job
watches the stage, and removes it if the pieces stop coming.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from hashlib import sha256
from shlex import quote, split
from typing import NamedTuple

from gossipd.base.text import to_bytes
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX, compose_payload, compose_with_argument
from gossipd.model.commands.file_checks import NAME_END_LENGTH_MAX, PLAIN_CHARACTERS, UNIT_SUFFIXES, check_shell

FILE_BYTES_MAX = 16 << 20  # each member holds the pieces in memory, and the sender's daemon serves them to all
PIECE_BYTES = INPUT_BYTES_MAX
PIECES_AT_ONCE_MAX = 4  # a member stores each piece in a temporary file of its own before it adds it to the others
STAGE_IDLE_S = 300  # a member removes the pieces of a copy when no further one has arrived for this long
LOCK_WAIT_S = 30  # a copy then goes on without the lock, because any user who can read the directory can hold it
LINKS_MAX = 40  # Linux follows no more symbolic links than this.
RECOGNIZED_LENGTH_MAX = 32_000  # a longer script is logged like any other command
# These are for Python and for grep -E. Python searches for them in turn several times as fast as for both at once.
PRIVATE_KEY_PATTERNS = ("-----BEGIN [A-Z0-9 ]{0,20}PRIVATE KEY", "PuTTY-User-Key-File-[0-9]")

# After `resolve PATH`, the working directory is $here, and $file is a name in it that is not a link.
_RESOLVE = """\
fail() { printf 'not copied: %s\\n' "$1"; exit 1; }
foreign() { fail "$1 is another user's link to something that is not theirs"; }
swapped() { fail "$1 was replaced during the copy"; }
enter() {
  case $file in .) return;; ..) here=${here%/*};; *) here=$here/$file;; esac
  cd -P "./$file" 2>/dev/null || fail "$here is not a directory, or cannot be entered"
  [ "$(env pwd -P)" = "${here:-/}" ] || swapped "$here"
  file=.
}
is_protected() (
  child=
  while status=$(stat -c '%u 0%a' .); do
    owner=${status% *} bits=${status#* }
    case $owner in 0|"$me"|"$(stat -c %u /)") ;; *) [ . -ef /dev ] || [ . -ef /proc ] || break;; esac
    [ $((bits & 022)) = 0 ] || case $((bits >> 9 & 1)):$child in 1:0|1:"$me") ;; *) break;; esac
    [ ! . -ef .. ] || exit 0
    child=$owner
    cd -P .. || break
  done 2>/dev/null
  exit 1
)
resolve() {
  case $1 in /*) cd /; here= file=.;; esac
  set -- "$1/"
  while [ -n "$1" ]; do
    enter
    file=${1%%/*}
    file=${file:-.}
    set -- "${1#*/}" "$here/$file"
    [ -L "./$file" ] || continue
    [ $((links -= 1)) -ge 0 ] || fail "$2 leads through too many links"
    link=$(stat -c '%u %i %z' "./$file") && { sleep 0.02 2>/dev/null || sleep 1; } &&
      target=$(readlink "./$file") && [ "$link" = "$(stat -c '%u %i %z' "./$file")" ] || swapped "$2"
    owner=${link%% *}
    if [ "$owner" = 0 ] || [ "$owner" = "$me" ] || is_protected; then owner=; fi
    set -- "$1" "$2" "$owner"
    file=.
    resolve "$target"
    [ -n "$3" ] || continue
    [ ! -d "./$file" ] || enter
    [ "$(stat -c %u "./$file" 2>/dev/null)" = "$3" ] || foreign "$2"
  done
}
"""

# `content` prints the new content, `is_new FILE` compares a file with it, and `is_complete` verifies its written copy.
_FROM_ARGUMENT = """\
encoded=$2
content() { printf %s "$encoded" | base64 -d; }
is_new() { [ "$(stat -Lc %s "$1")" = "$size" ] && content 2>/dev/null | cmp -s - "$1"; }
is_complete() { [ "$(stat -c %s new)" = "$size" ]; }
"""
_BY_DIGEST = """\
command -v sha256sum >/dev/null || fail "a file of this size needs sha256sum, which is not installed"
is_new() { [ "$(stat -Lc %s "$1")" = "$size" ] && [ "$(sha256sum <"$1")" = "$digest  -" ]; }
"""
# Several members may run on one machine.
_NAME_STAGE = """\
id=$id.$(printf %s "${SERF_SELF_NAME-}" | sha256sum | head -c 16)
"""
_FIND_STAGE = """\
stage=
for found in /dev/shm/gossipd-pieces."$id".* "${TMPDIR:-/tmp}"/gossipd-pieces."$id".*; do
  if [ -O "$found" ] && [ ! -L "$found" ] && [ -f "$found/data" ]; then stage=$found; fi
done
"""
_PIECES_GONE = "the earlier pieces are gone; the member has rebooted, or the copy has stalled"
_FROM_STAGE = f"""\
{_NAME_STAGE}{_FIND_STAGE}[ -n "$stage" ] || fail "{_PIECES_GONE}"
exec 6<"$stage/data"
rm -r "$stage"
content() {{ cat <&6; }}
is_complete() {{ is_new new || fail "the pieces do not have the digest of the file"; }}
"""

_LOCATE = """\
me=$(id -u) start=$PWD old= note= result=created
resolve "$dest"
[ ! -d "./$file" ] || resolve "$name"
dest=$here/$file name=$file directory=$here directory_owner=$(stat -c %u .)
"""
# The holder of the lock removes the candidates that killed copies have left.
_LOCK = """\
if [ -r . ] && command -v flock >/dev/null; then
  exec 5<.
  until flock -n 5 2>/dev/null || [ $((lock_wait -= 1)) -lt 0 ]; do sleep 1; done
  [ "$lock_wait" -lt 0 ] || rm -f .gossipd-copy.??????.* 2>/dev/null || :
fi
"""
_OPEN = """\
if [ -e "./$name" ]; then
  [ -f "./$name" ] || fail "$dest is not a regular file"
  [ -r "./$name" ] || fail "$dest cannot be read"
  exec 3<"./$name"
  old=/proc/self/fd/3 result=replaced
  [ -f "$old" ] && [ "$(stat -Lc %d:%i "$old")" = "$(stat -c %d:%i "./$name")" ] || swapped "$dest"
  if is_new "$old"; then
    result=unchanged
    [ -n "$check" ] || { printf 'unchanged %s\\n' "$dest"; exit; }
  fi
fi
"""
_END_IF_DIFFERENT = """\
[ -n "$old" ] || [ -w . ] || fail "cannot create files in ${here:-/}"
[ "$result" = unchanged ] || exit 0
"""

# $check is the next check, or empty after the last. Descriptor 7 is the new file, which each check opens for itself.
# A path with special characters reaches the command as a variable, so that no quotes around {} can make it code.
# The check runs in the background, so that a cancel restores the file even while the check ignores SIGTERM.
_CHECK = """\
run_check() {
  case $1 in *[!/$plain]*) word='"$GOSSIPD_CHECKED"';; *) word=$1;; esac
  rest=$check line= status=0 mark={} which=
  while [ "${rest#*"$mark"}" != "$rest" ]; do line=$line${rest%%"$mark"*}$word rest=${rest#*"$mark"}; done
  shell=$(command -v "$shell") || shell=/bin/sh
  (cd "$start" || cd /; export GOSSIPD_CHECKED="$1"; exec "$shell" -c "$line$rest") \\
    </proc/self/fd/7 >output 2>&1 3<&- 5<&- 6<&- 7<&- &
  wait $! || status=$?
  if [ "$status" = 0 ]; then next_check; return; fi
  sed "s/$work/.gossipd-copy/g" output
  [ -z "$(tail -c 1 output)" ] || echo
  [ "$checks" = 1 ] || which=" $number of $checks"
  fail "the --check command$which exited with status $status$2"
}
next_check() {
  check=
  [ $((number += 1)) -gt "$checks" ] || eval "check=\\$check$number shell=\\$shell$number"
}
check_new() {
  end=${name##*[!$plain]}
  while [ ${#end} -gt "$end_max" ]; do end=${end#?}; done
  candidate=../$work.$end checked=$here.$end
  [ "$here" = "$directory/$work" ] || candidate=new-$end checked=$here/new-$end
  for suffix in $units; do
    [ "${name%"$suffix"}" != "$name" ] || continue
    candidate=./$name checked=$here/$name
    export SYSTEMD_UNIT_PATH="$directory:${SYSTEMD_UNIT_PATH-}"
  done
  if ln -T new "$candidate" 2>/dev/null; then
    run_check "$checked" ""
    rm -f "$candidate"
  else
    candidate=new-$end
    mv new "$candidate"
    run_check "$here/$candidate" ""
    mv "$candidate" new
  fi
}
restore() {
  if [ -z "$old" ]; then rm -f "../$name"
  elif [ -e before ]; then put before
  elif [ ! -e new ]; then mv -fT saved "../$name"
  fi && sync .. && echo 'the previous state was restored' || printf '%s could not be restored\\n' "$dest"
}
number=0
next_check
"""

_MAKE_WORK = """\
if [ -n "$old" ]; then
  [ "$(grep -s mnt_id /proc/self/fdinfo/3)" = "$(grep -s mnt_id /proc/self/fdinfo/4 4<.)" ] || in_place=yes
  if [ ! -w . ]; then
    [ -z "$backup" ] || [ "$result" = unchanged ] || fail "cannot create a backup in ${here:-/}"
    in_place=yes
    if [ -w /dev/shm ]; then resolve /dev/shm/; else resolve /tmp/; fi
  fi
fi
trap 'exit 143' TERM HUP INT
work=$(mktemp -d .gossipd-copy.XXXXXX) || fail "cannot create files in ${here:-/}"
work=${work##*/}
file=$work undo=: candidate=new
enter
[ "$(stat -c %u .)" = "$me" ] || { rmdir "../$work"; fail "$here has another owner"; }
trap 'trap "" TERM PIPE; $undo || :; rm -f new before saved output "$candidate"; cd -P ..; rmdir "$work"' EXIT
if [ "$result" = unchanged ]; then
  exec 7<&3
  while [ -n "$check" ]; do run_check "$dest" ", and $dest already has this content"; done
  printf 'unchanged %s\\n' "$dest"; exit
fi
"""

_WRITE = """\
keep_permissions() {
  chown "$(stat -Lc %u:%g "$old")" "$1" || return
  if cp --version | grep -q 'GNU coreutils'; then
    cp --attributes-only --preserve=mode,xattr "$old" "$1" && chmod u+w "$1" &&
      cp --attributes-only --preserve=all --no-preserve=timestamps,ownership "$old" "$1" || return
  else
    python3 -Ic 'import os, sys
old, new = sys.argv[1:]
names = set(os.listxattr(old)) - {"security.ima", "security.evm"}
for name in {"system.posix_acl_access"} & set(os.listxattr(new)): os.removexattr(new, name)
for name in sorted(names, reverse=True): os.setxattr(new, name, os.getxattr(old, name))' "$old" "$1" ||
      note=" (any ACL or extended attributes were not kept, because this cp cannot copy them; --in-place keeps them)"
  fi
  chmod "$(stat -Lc %a "$old")" "$1" && sync "$1"
} 2>/dev/null
make_private() { chmod 600 "$1" 2>/dev/null || :; }
put() {
  cat "$1" 1<>"$old" && truncate -s "$(stat -c %s "$1")" "$old" || return
  [ "$(stat -Lc %a "$old")" = "$mode" ] || chmod "$mode" "$old" || :
  sync "$old"
}
overwrite() {
  [ -w "$old" ] || fail "$dest can be neither replaced with the same permissions nor written"
  if [ "$me" = 0 ] && [ "$(stat -Lc %h "$old")" != 1 ]; then
    case $directory_owner in 0|"$(stat -c %u /)"|"$(stat -Lc %u "$old")") ;; *) foreign "$dest";; esac
  fi
  trap '' TERM HUP INT
  cat "$old" >before || { rm -f before; fail "cannot save the content of $dest"; }
  mode=$(stat -Lc %a "$old")
  put new || { put before || fail "$dest could not be restored"; fail "cannot write $dest"; }
  note=" in place"
}
keep_backup() {
  [ -n "$backup" ] && [ -n "$old" ] || return 0
  mv -fT saved "../.$name.backup~" || fail "cannot create the backup $directory/.$name.backup~"
  kept="; backup: $directory/.$name.backup~"
}

kept= trial=
content >new && is_complete && sync new || fail "cannot write $dest"
if [ -z "$old" ]; then
  chmod "$mode" new
  sync new
else
  keep_permissions new || { make_private new; in_place=yes; }
fi
while [ -n "$check" ]; do
  exec 7<new
  case $check in *{}*) check_new;; *) trial=yes; break;; esac
done
if [ -n "$old" ] && [ -n "$backup$trial" ]; then
  cat "$old" >saved || fail "cannot save the content of $dest"
  keep_permissions saved || { make_private saved; sync saved; in_place=yes; }
fi
if [ -n "$trial" ]; then undo=restore; else keep_backup; fi
if [ -z "$old" ]; then
  mv -fT new "../$name"
else
  [ -z "$in_place" ] && mv -fT new "../$name" 2>/dev/null || overwrite
fi
if [ -n "$trial" ]; then
  trap 'exit 143' TERM HUP INT
  while [ -n "$check" ]; do run_check "$dest" ""; done
  trap '' TERM HUP INT
  keep_backup
  undo=:
fi
sync ..
printf '%s %s%s%s\\n' "$result" "$dest" "$note" "$kept"
"""

_DIFF = """\
is_public() (
  [ $((0$(stat -Lc %a "$old") & 0444)) = $((0444)) ] || exit 1
  LC_ALL=C grep -Eq -e "$private_key" "$old" && exit 1
  until [ . -ef / ]; do [ $((0$(stat -c %a .) & 0111)) = $((0111)) ] && cd -P .. || exit 1; done
)
hide() { printf 'the difference is not shown: %s\\n' "$1"; exit; }
if [ -z "$old" ]; then printf 'would create %s\\n' "$dest"; else printf 'would replace %s\\n' "$dest"; fi
[ -z "$obstacle" ] || hide "$obstacle"
if [ -n "$old" ]; then
  [ "$(stat -Lc %s "$old")" -le "$bytes_max" ] || hide "the old file has more than $bytes_max bytes"
  [ -n "$allow_private" ] || is_public ||
    hide "the old file is private, and every member can read responses; to show it anyway, add --allow-private"
  tr -d '\\000' <"$old" | cmp -s - "$old" || hide "the old file is binary"
fi
command -v diff >/dev/null || hide "diff is not installed"
lines=$(content | LC_ALL=C diff -a -U 3 -L "$dest" -L new "${old:-/dev/null}" -) || [ $? = 1 ]
[ -z "$lines" ] || printf '%s\\n' "$lines" | LC_ALL=C sed "s/$(printf '\\r')/^M/g"
"""

# The watcher counts its sleeps, so that a step of the clock removes nothing. Stages whose watcher was killed go first.
_MAKE_STAGE = """\
for found in /dev/shm/gossipd-pieces.* "${TMPDIR:-/tmp}"/gossipd-pieces.*; do
  if [ -O "$found" ] && [ ! -L "$found" ] && written=$(stat -c %Y "$found/data" 2>/dev/null); then
    [ $(($(date +%s) - written)) -le "$idle_max" ] || rm -rf "$found"
  fi
done
stage=
for place in /dev/shm "${TMPDIR:-/tmp}"; do
  [ $(($(stat -fc '%a * %S' "$place" 2>/dev/null || echo 0))) -ge "$room" ] &&
    stage=$(mktemp -d "$place/gossipd-pieces.$id.XXXXXX" 2>/dev/null) && break
done
[ -n "$stage" ] || { echo "neither /dev/shm nor $place has room for $room bytes"; exit 1; }
cd /
/bin/sh -c 'trap stop=yes TERM HUP
idle=0 seen= stop=
while [ -z "$stop" ] && [ -d "$1" ] && [ $((idle += 1)) -le "$2" ]; do
  size=$(stat -c %s "$1/data")
  [ "$size" = "$seen" ] || seen=$size idle=0
  sleep 1
done
rm -rf "$1"' gossipd-copy "$stage" "$idle_max" </dev/null >/dev/null 2>&1 &
"""
_REQUIRE_STAGE = f"""\
[ -n "$stage" ] || {{ echo "{_PIECES_GONE}"; exit 1; }}
"""
_APPEND = """\
cat >>"$stage/data" || { rm -r "$stage"; exit 1; }
"""
# Not every dd can omit its statistics, which follow any error message. A failure only empties the stage, because the
# other pieces under way would report its removal in place of the cause.
_INSERT = """\
report=$(dd of="$stage/data" bs="$piece_bytes" seek="$index" conv=notrunc 2>&1) ||
  { printf '%s\\n' "$report" | head -n 1; : >"$stage/data"; exit 1; }
"""


_WHOLE = _FROM_ARGUMENT + _LOCATE + _LOCK + _OPEN + _MAKE_WORK + _WRITE
_OFFER = _BY_DIGEST + _LOCATE + _LOCK + _OPEN + _END_IF_DIFFERENT + _MAKE_WORK
_FIRST_PIECE = _NAME_STAGE + _MAKE_STAGE + _REQUIRE_STAGE + _APPEND
_LATER_PIECE = _NAME_STAGE + _FIND_STAGE + _REQUIRE_STAGE + _INSERT
_PIECES = (_FIRST_PIECE, _LATER_PIECE)
_INSTALL = _BY_DIGEST + _FROM_STAGE + _LOCATE + _LOCK + _OPEN + _MAKE_WORK + _WRITE
_SMALL_DIFF = _FROM_ARGUMENT + _LOCATE + _OPEN + _DIFF
_LARGE_DIFF = _BY_DIGEST + _LOCATE + _OPEN + _DIFF

# These match the start of a script, which only assigns literal values to the known variables.
_HOME = '"${HOME:?}"'
_WORD = r"""(?:[\w@%+=:,./-]|'[^']*'|"'")*"""
_PIECE_START = re.compile(
    r"# gossipctl copy, piece \d+ of \d+\nid=\w+ (?:room=\d+ idle_max=\d+|piece_bytes=\d+ index=\d+)\nset -e\n"
)
_START = re.compile(
    rf"# gossipctl copy(?: --diff)?\ndest=({re.escape(_HOME)})?({_WORD} name={_WORD} mode=\d+ size=\d+"
    rf"(?: (?:in_place|backup|check\d+|digest|id|obstacle|allow_private|private_key|bytes_max)={_WORD})*)\nset -e\n"
)


class CopyStep(Enum):
    WHOLE = auto()
    OFFER = auto()
    PIECE = auto()
    INSTALL = auto()
    DIFF = auto()


_STEPS = {
    _WHOLE: CopyStep.WHOLE,
    _OFFER: CopyStep.OFFER,
    _INSTALL: CopyStep.INSTALL,
    _SMALL_DIFF: CopyStep.DIFF,
    _LARGE_DIFF: CopyStep.DIFF,
}


class Copy(NamedTuple):
    """A file, and how members install it."""

    destination: str  # begins with "/" or "~/"
    name: str  # the name of the file if the destination is a directory
    mode: int  # applies only to a new file
    content: bytes
    in_place: bool = False
    checks: tuple[str, ...] = ()  # shell commands, as in `ManagedFile`
    backup: bool = False

    @property
    def needs_pieces(self) -> bool:
        return len(self.content) > PIECE_BYTES

    @property
    def piece_count(self) -> int:
        return -(-len(self.content) // PIECE_BYTES)


def whole_payload(copy: Copy) -> bytes:
    """Return a payload for exec that carries the content and installs it."""
    return compose_with_argument(_script(copy, _WHOLE), copy.content)


def offer_payload(copy: Copy) -> bytes:
    """Return a payload that precedes the pieces. A member needs them unless it fails, or its output `is_unchanged`."""
    return _script(copy, _OFFER)


def is_unchanged(output: bytes) -> bool:
    """Return True if a member reports that it has the file already. Its handler may have added other lines."""
    return b"\nunchanged /" in b"\n" + output


def piece_payload(copy: Copy, run_id: str, number: int) -> bytes:
    """Return a payload that adds a piece to the stage of a run. Number 1 creates the stage, and must end first."""
    if number == 1:
        room = len(copy.content) + min(PIECES_AT_ONCE_MAX, copy.piece_count - 1) * PIECE_BYTES
        values = _assignments(id=run_id, room=room, idle_max=STAGE_IDLE_S)
    else:
        values = _assignments(id=run_id, piece_bytes=PIECE_BYTES, index=number - 1)
    body = _FIRST_PIECE if number == 1 else _LATER_PIECE
    script = f"# gossipctl copy, piece {number} of {copy.piece_count}\n{values}\nset -e\n{body}"
    return compose_payload(to_bytes(script), copy.content[(number - 1) * PIECE_BYTES : number * PIECE_BYTES])


def install_payload(copy: Copy, run_id: str) -> bytes:
    """Return a payload that removes the stage of a run, and installs its content if that has the right digest."""
    return _script(copy, _INSTALL, id=run_id)


def diff_payload(copy: Copy, allow_private: bool) -> bytes:
    """Return a payload that prints what the copy would change. It writes nothing, and does not run the check."""
    if copy.needs_pieces:
        obstacle = f"the new file has more than {PIECE_BYTES} bytes"
    else:
        obstacle = "the new file is binary" if b"\0" in copy.content else ""
    script = _script(
        copy._replace(checks=()),
        _LARGE_DIFF if copy.needs_pieces else _SMALL_DIFF,
        title="copy --diff",
        obstacle=obstacle,
        allow_private=allow_private,
        private_key="|".join(PRIVATE_KEY_PATTERNS),
        bytes_max=PIECE_BYTES,
    )
    return script if copy.needs_pieces else compose_with_argument(script, copy.content)


def recognize_copy(script: str) -> tuple[CopyStep | None, dict[str, str]]:
    """Return the step and the values of a script from this module. A script that differs in any way has no step."""
    if start := _PIECE_START.match(script):
        return CopyStep.PIECE if script[start.end() :] in _PIECES else None, {}
    if len(script) > RECOGNIZED_LENGTH_MAX or not (start := _START.match(script)):
        return None, {}
    values = dict(word.split("=", 1) for word in split(("dest=~" if start[1] else "dest=") + start[2]))
    functions = _functions(tuple(value for key, value in values.items() if key.startswith("check")))
    rest = script[start.end() :]
    return _STEPS.get(rest[len(functions) :]) if rest.startswith(functions) else None, values


def _script(copy: Copy, body: str, title: str = "copy", **more: str | int) -> bytes:
    """Return `body` with its values and functions. The values come first, because the log has only the beginning."""
    destination = copy.destination
    path = _HOME + quote(destination[1:]) if destination.startswith("~/") else quote(destination)
    values = _assignments(
        name=copy.name,
        mode=f"{copy.mode:o}",
        size=len(copy.content),
        in_place=copy.in_place,
        backup=copy.backup,
        **{f"check{number}": check for number, check in enumerate(copy.checks, 1)},
        digest=sha256(copy.content).hexdigest() if copy.needs_pieces else "",  # it could give a short secret away
        **more,
    )
    return to_bytes(f"# gossipctl {title}\ndest={path} {values}\nset -e\n{_functions(copy.checks)}{body}")


def _functions(checks: tuple[str, ...]) -> str:
    limits = _assignments(links=LINKS_MAX, lock_wait=LOCK_WAIT_S)
    return f"{limits}\n{_RESOLVE}" + (_check_functions(checks) if checks else "check=\n")


def _check_functions(checks: tuple[str, ...]) -> str:
    values = _assignments(
        checks=len(checks),
        plain=PLAIN_CHARACTERS,
        end_max=NAME_END_LENGTH_MAX,
        units=" ".join(UNIT_SUFFIXES),
        **{f"shell{number}": check_shell(check) for number, check in enumerate(checks, 1)},
    )
    return f"{values}\n{_CHECK}"


def _assignments(**values: str | int) -> str:
    """Return a line that sets shell variables. True becomes "yes", and False is empty."""

    def word(value: str | int) -> str:
        if value is True:
            return "yes"
        return "" if value is False or value == "" else quote(str(value))

    return " ".join(f"{name}={word(value)}" for name, value in values.items())
