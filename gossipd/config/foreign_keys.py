"""Advice for keys that users bring from Consul, Kubernetes and Docker, where the most similar key would mislead."""

from __future__ import annotations

from gossipd.config.sections import HANDLER, SERVICE

_COMMAND = "args cmd command exec script shell"
_ADVICE = {
    SERVICE: {
        "url uri path endpoint https httpget httppath": "did you mean http?",
        f"{_COMMAND} test": "did you mean run?",
        "id service serviceid servicename": "did you mean name?",
        "containerport targetport": "did you mean port?",
        "period periodseconds": "did you mean interval?",
        "failurethreshold failuresbeforecritical unhealthythreshold retries": "did you mean fall?",
        "successthreshold successbeforepassing healthythreshold": "did you mean rise?",
        "osservice systemd": "did you mean unit?",
        "tlsskipverify insecure insecureskipverify": "to accept any certificate, write tls_verify = false",
        "ca cafile cacert": "did you mean tls_verify?",
        "scheme tls ssl tlsservername": 'write a whole URL, as in http = "https://shop.example/health"',
        "tcp tcpsocket": "without http and run, the check is a TCP connection to port",
        "address host": "a service always has this node's advertised address",
        "check checks healthcheck livenessprobe readinessprobe startupprobe": (
            "write the keys of the check, such as http or run, directly under [[service]]"
        ),
        "method header headers httpheaders body grpc grpcusetls h2ping udp ttl": "for such a check, use run",
        "initialdelayseconds startperiod status": "a service is down until its check passes, so remove this key",
        "deregistercriticalserviceafter": "a service stays listed while it is down, so remove this key",
        "metadata annotations": "did you mean meta?",
    },
    "api": {
        "port address addr host listen clientaddr": 'write the address and the port as in bind = "127.0.0.1:8500"',
        "enable enabled": "the table [api] itself starts the API, so remove this key",
    },
    HANDLER: {
        f"{_COMMAND} handler": "did you mean run?",
        "event events type": "did you mean on?",
    },
}
"""By table, the advice for each group of keys. The keys are in lower case, without dashes and underscores."""


def foreign_key_suffix(section: str, key: str) -> str:
    """Return a suffix for the error about an unknown key that another program has, or else ""."""
    word = key.lower().replace("_", "").replace("-", "")
    return next((f"; {advice}" for keys, advice in _ADVICE.get(section, {}).items() if word in keys.split()), "")
