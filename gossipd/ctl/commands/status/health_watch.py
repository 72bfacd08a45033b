"""The report as the web page still reads it."""

from gossipd.client.operations import health


class Report(health.Report):
    has_problem = health.Report.has_trouble
