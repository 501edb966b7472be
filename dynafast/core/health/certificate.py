"""Warns before this node's certificate expires, and knows whether callers can still accept it.

Open connections outlast the expiry. So a cluster whose certificates have expired seems healthy until somebody
reconnects. May not: read a certificate; the shell passes in its dates.
"""

from dynafast.access import Validity
from dynafast.core.background.runner import BackgroundTask
from dynafast.wording import CERTIFICATE_WARNING

DAY_MS = 86_400_000
WARN_MS = 30 * DAY_MS
LOG_AGAIN_NS = DAY_MS * 1_000_000  # after this long, the same warning is logged again


class Certificate(BackgroundTask):
    """The life of this node's certificate.

    Attributes:
        validity: that of the certificate in use; None: the node has no TLS.
        is_required: whether all callers must use TLS.
    """

    validity: Validity | None = None
    is_required = True
    _logged: tuple[str, int] = ("", 0)  # the last warning in the log, and when to repeat it

    @property
    def keeps_clients_out(self) -> bool:
        """Whether no client can connect, because the certificate has expired or is not valid yet."""
        validity, now_ms = self.validity, self.cluster.clock.system_ms
        return self.is_required and validity is not None and not validity.begins_ms <= now_ms < validity.ends_ms

    def warnings(self) -> list[str]:
        """Return the warning about the certificate, if there is one."""
        validity, now_ms = self.validity, self.cluster.clock.system_ms
        if validity is None or (validity.begins_ms <= now_ms and now_ms + WARN_MS <= validity.ends_ms):
            return []
        if now_ms < validity.begins_ms:
            return [f"{CERTIFICATE_WARNING} is not valid yet: check the clocks of this node and of the CA's machine"]
        remedy = "issue a new one with dynafast certs node, copy it to the node, and send SIGHUP"
        cause = ""
        if validity.ends_with_ca:
            cause, remedy = " with its CA", "replace the CA with dynafast certs rotate"
        if now_ms >= validity.ends_ms:
            return [f"{CERTIFICATE_WARNING} has expired{cause}, so no client or node can connect with TLS: {remedy}"]
        days = (validity.ends_ms - now_ms) // DAY_MS + 1
        return [f"{CERTIFICATE_WARNING} expires{cause} within {'a day' if days == 1 else f'{days} days'}: {remedy}"]

    def tick(self, now_ns: int) -> None:
        """Log each new warning, and repeat it daily."""
        if self.validity is None:
            return
        for warning in self.warnings():
            if warning != self._logged[0] or now_ns >= self._logged[1]:
                self._logged = warning, now_ns + LOG_AGAIN_NS
                days = (self.validity.ends_ms - self.cluster.clock.system_ms) // DAY_MS
                self.runner.trace("keys.expire", days=days, hint=warning)

    def metrics(self) -> dict[str, object]:
        """Return for ``status`` in how many seconds the certificate expires."""
        if self.validity is None:
            return {}
        return {"certificate": {"expires_s": (self.validity.ends_ms - self.cluster.clock.system_ms) // 1000}}
