"""The shell script with which `gossipctl copy` replaces a file. It follows the rules of `gossipd/files/`.

The script may run as root in the directory of a user who swaps its entries at any time. It therefore verifies each step
after taking it:

* After each `cd`, the kernel must report the expected directory.
* A link must have the same inode and change time before and after it is read. A pause lets the kernel's clock advance.
* The old file is opened once, and is then used only through that descriptor.
* The new file is built in a directory of the script's own.

Only GNU's cp is known to copy ACLs and extended attributes. With other tools, the script uses Python if it can.
A mount point is recognized beforehand, because the mv of uutils would overwrite it without a way back.
"""

from __future__ import annotations

from shlex import quote

from gossipd.files.links import LINKS_MAX
from gossipd.model.exec_payload import compose_with_argument
from gossipd.text import to_bytes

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
    set -- "$1" "$2" "${link%% *}"
    file=.
    resolve "$target"
    case $3 in 0|"$me") continue;; esac
    [ ! -d "./$file" ] || enter
    [ "$(stat -c %u "./$file" 2>/dev/null)" = "$3" ] || foreign "$2"
  done
}
"""

_WRITE = """\
keep_permissions() {
  chown "$(stat -Lc %u:%g "$old")" new || return
  if cp --version | grep -q 'GNU coreutils'; then
    cp --attributes-only --preserve=mode,xattr "$old" new && chmod u+w new &&
      cp --attributes-only --preserve=all --no-preserve=timestamps,ownership "$old" new || return
  else
    python3 -Ic 'import os, sys
old = sys.argv[1]
names = set(os.listxattr(old)) - {"security.ima", "security.evm"}
for name in {"system.posix_acl_access"} & set(os.listxattr("new")): os.removexattr("new", name)
for name in sorted(names, reverse=True): os.setxattr("new", name, os.getxattr(old, name))' "$old" ||
      note=" (any ACL or extended attributes were not kept, because this cp cannot copy them; --in-place keeps them)"
  fi
  chmod "$(stat -Lc %a "$old")" new && sync new
} 2>/dev/null
put() { cat "$1" 1<>"$old" && truncate -s "$(stat -c %s "$1")" "$old"; }
overwrite() {
  [ -w "$old" ] || fail "$dest can be neither replaced with the same permissions nor written"
  if [ "$me" = 0 ] && [ "$(stat -Lc %h "$old")" != 1 ]; then
    case $directory_owner in 0|"$(stat -Lc %u "$old")") ;; *) foreign "$dest";; esac
  fi
  cat "$old" >before || fail "cannot save the content of $dest"
  mode=$(stat -Lc %a "$old")
  trap '' TERM HUP INT
  put new || { put before || fail "$dest could not be restored"; fail "cannot write $dest"; }
  [ "$(stat -Lc %a "$old")" = "$mode" ] || chmod "$mode" "$old" || :
  sync "$old"
  note=" in place"
}

me=$(id -u) old= note= result=created
resolve "$dest"
[ ! -d "./$file" ] || resolve "$name"
dest=$here/$file name=$file directory_owner=$(stat -c %u .)
if [ -e "./$name" ]; then
  [ -f "./$name" ] || fail "$dest is not a regular file"
  [ -r "./$name" ] || fail "$dest cannot be read"
  exec 3<"./$name"
  old=/proc/self/fd/3 result=replaced
  [ -f "$old" ] && [ "$(stat -Lc %d:%i "$old")" = "$(stat -c %d:%i "./$name")" ] || swapped "$dest"
  if printf %s "$2" | base64 -d 2>/dev/null | cmp -s - "$old" && [ "$(stat -Lc %s "$old")" = "$size" ]; then
    printf 'unchanged %s\\n' "$dest"; exit
  fi
  [ "$(grep -s mnt_id /proc/self/fdinfo/3)" = "$(grep -s mnt_id /proc/self/fdinfo/4 4<.)" ] || in_place=yes
  [ -w . ] || { in_place=yes; if [ -w /dev/shm ]; then resolve /dev/shm/; else resolve /tmp/; fi; }
fi
trap 'exit 143' TERM
work=$(mktemp -d .gossipd-copy.XXXXXX) || fail "cannot create files in ${here:-/}"
file=${work##*/}
enter
[ "$(stat -c %u .)" = "$me" ] || { rmdir "../$work"; fail "$here has another owner"; }
trap 'rm -f new before; cd -P ..; rmdir "$work"' EXIT
printf %s "$2" | base64 -d >new && [ "$(stat -c %s new)" = "$size" ] && sync new || fail "cannot write $dest"
if [ -z "$old" ]; then
  chmod "$mode" new
  sync new
  mv -fT new "../$name"
else
  [ -z "$in_place" ] && keep_permissions && mv -fT new "../$name" 2>/dev/null || overwrite
fi
sync ..
printf '%s %s%s\\n' "$result" "$dest" "$note"
"""


def copy_payload(destination: str, name: str, mode: int, content: bytes, in_place: bool = False) -> bytes:
    """Return a payload for exec that writes `content` to `destination`, which begins with "/" or "~/".

    If that is a directory, the file in it is called `name`. `mode` applies only to a new file.
    """
    path = '"${HOME:?}"' + quote(destination[1:]) if destination.startswith("~/") else quote(destination)
    values = f"dest={path} name={quote(name)} mode={mode:o} size={len(content)} in_place={'yes' if in_place else ''}"
    script = f"# gossipctl copy\n{values}\nset -e\nlinks={LINKS_MAX}\n{_RESOLVE}{_WRITE}"
    return compose_with_argument(to_bytes(script), content)
