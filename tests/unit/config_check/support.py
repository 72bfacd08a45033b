"""Checks the templates of a single script, as `gossipd --check` does."""

from __future__ import annotations

from gossipd.config.handlers import Handler
from gossipd.config_check.templates import HandlerTemplates


def validate_templates(script: str, directory: str) -> HandlerTemplates:
    templates = HandlerTemplates(directory)
    templates.check([Handler((("members", ""),), script)])
    return templates
