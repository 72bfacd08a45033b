"""Old import path."""

from gossipd.ctl.text.cutting import cut_end as cut_end
