"""Which part of which file a `gossipctl render` command writes. `gossipd --check` needs this too."""

from __future__ import annotations

import os

from gossipd.ctl.cli.arguments import Arguments
from gossipd.model.rendering.generated_files import DEFAULT_MARKER, WHOLE, GeneratedPart


def rendered_part(arguments: Arguments, template: str, path: str) -> GeneratedPart:
    """Return the part of the file at the absolute `path` that the command writes from `template`."""
    marker = arguments.text("marker") or (DEFAULT_MARKER if arguments.flag("block") else WHOLE)
    source = [os.path.abspath(template), *(f"--tag {tag}" for tag in sorted(arguments.texts("tag")))]
    if service := arguments.text("service"):
        source.append(f"--service {service}")
    if arguments.flag("failed"):
        source.append("--failed")
    return GeneratedPart(path, marker, " ".join(source))
