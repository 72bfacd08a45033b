"""Old import paths."""

from gossipd.ctl.commands.services import instance_json as instance_json
from gossipd.ctl.service_names import suggest_service as suggest_service
