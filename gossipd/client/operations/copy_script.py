"""The shell script with which `gossipctl copy` replaces a file by its input.

The script may run as root in another user's directory. It therefore builds the new file inside a directory of its own,
where that user cannot swap it for a link, and follows a link to the file only if its owner could write there too.
"""

from __future__ import annotations

from shlex import quote

from gossipd.text import to_bytes

_REPLACE = """\
set -e
fail() { printf 'not copied: %s\\n' "$1"; exit 1; }
case $dest in */) dest=$dest$name;; *) [ ! -d "$dest" ] || dest=$dest/$name;; esac
for _ in 1 2 3 4 5 6 7 8; do
  cd -P "${dest%/*}/" 2>/dev/null || fail "${dest%/*} is not a directory, or cannot be entered"
  file=./${dest##*/}
  dest=${PWD%/}/${dest##*/}
  [ -L "$file" ] || break
  case $(stat -c %u "$file") in
    0|"$(id -u)"|"$(stat -Lc %u "$file" 2>/dev/null)") dest=$(readlink "$file");;
    *) fail "$dest is another user's link to a file that is not theirs";;
  esac
  case $dest in /*) ;; *) dest=${PWD%/}/$dest;; esac
done
if [ -L "$file" ] || { [ -e "$file" ] && [ ! -f "$file" ]; }; then fail "$dest is not a regular file"; fi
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
