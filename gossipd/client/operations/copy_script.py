"""The shell script with which `gossipctl copy` replaces a file by its input.

The script may run as root in another user's directory. It therefore builds the new file inside a directory of its own,
where that user cannot swap it for a link, and follows another user's link only to what that user owns.
"""

from __future__ import annotations

from shlex import quote

from gossipd.text import to_bytes

_REPLACE = """\
set -e
fail() { printf 'not copied: %s\\n' "$1"; exit 1; }
case $dest in */) dest=$dest$name;; *) [ ! -d "$dest" ] || dest=$dest/$name;; esac
cd /
rest=$dest links=0
while :; do
  part=${rest%%/*}
  rest=${rest#"$part"} file=./$part dest=${PWD%/}/$part
  if [ -L "$file" ]; then
    [ $((links += 1)) -le 16 ] || fail "$dest leads through too many links"
    case $(stat -c %u "$file") in
      0|"$(id -u)"|"$(stat -Lc %u "$file" 2>/dev/null)") rest=$(readlink "$file")$rest;;
      *) fail "$dest is another user's link to something that is not theirs; name its target";;
    esac
    case $rest in /*) cd /;; esac
  elif [ -n "$rest" ]; then
    cd -P "$file" 2>/dev/null || fail "$dest is not a directory, or cannot be entered"
    rest=${rest#/}
  else break
  fi
done
[ -f "$file" ] || [ ! -e "$file" ] || fail "$dest is not a regular file"
work=$(mktemp -d "${PWD%/}/.gossipd-copy.XXXXXX")
trap 'exit 143' TERM
cd -P "$work"
[ "$PWD" = "$work" ] && [ "$(stat -c %u .)" = "$(id -u)" ] || { rmdir "$work"; fail "$work has another owner"; }
trap 'rm -f new; cd ..; rmdir "$work"' EXIT
cat >new
result=created
if [ -e "../$file" ]; then
  if cmp -s new "../$file"; then printf 'unchanged %s\\n' "$dest"; exit; fi
  result=replaced
  old=$(stat -c '%u:%g %a' "../$file")
  mode=${old#* }
  cp --attributes-only --preserve=all --no-preserve=timestamps "../$file" new 2>/dev/null || :
  chown "${old% *}" new || fail "the owner of $dest cannot be kept"
fi
chmod "$mode" new
sync new
mv -fT new "../$file"
sync ..
printf '%s %s\\n' "$result" "$dest"
"""


def copy_script(destination: str, name: str, mode: int) -> bytes:
    """Return a script that writes its input to `destination`, which begins with "/" or "~/".

    If that is a directory, the file in it is called `name`. `mode` applies only to a new file.
    """
    path = '"${HOME:?}"' + quote(destination[1:]) if destination.startswith("~/") else quote(destination)
    return to_bytes(f"# gossipctl copy\ndest={path} name={quote(name)} mode={mode:o}\n{_REPLACE}")
