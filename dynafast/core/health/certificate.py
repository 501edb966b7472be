"""Warns before this node's certificate expires, and knows whether callers can still accept it.

Open connections outlast the expiry. So a cluster whose certificates have expired seems healthy until somebody
reconnects. May not: read a certificate; the shell passes in its `Validity`.
"""

from dataclasses import replace

from dynafast.core.background.runner import BackgroundTask
from dynafast.core.settings.revocations import Revocations
from dynafast.protocol.access import Rejection, Validity
from dynafast.text.wording import CERTIFICATE_WARNING

DAY_MS = 86_400_000
WARN_MS = 30 * DAY_MS
LOG_AGAIN_NS = DAY_MS * 1_000_000  # after this long, the same warning is logged again

_RENEW = "issue a new one with dynafast certs node, copy it to the node, and send SIGHUP"
_REJECTIONS = {
    Rejection.UNTRUSTED_CA: "is from a CA that its authority.crt lacks, so clients and nodes reject it",
    Rejection.REVOKED: "was revoked, so nodes reject it",
    Rejection.FOR_WEB: "was issued with --web, so nodes and Python clients reject it",
}


class Certificate(BackgroundTask):
    """The life of this node's certificate.

    Attributes:
        validity: that of the certificate in use; None: the node has no TLS.
        is_required: whether all callers must use TLS.
    """

    validity: Validity | None = None
    is_required = True
    _logged: tuple[str, int] = ("", 0)  # the last warning in the log, and when to repeat it

    def problem(self) -> str | None:
        """Say why no client can connect; None: some can. Redis clients accept a revoked certificate, or a web one."""
        validity, now_ms = self.validity, self.cluster.clock.system_ms
        if validity is None or not self.is_required:
            return None
        if validity.rejection is Rejection.UNTRUSTED_CA:
            return "the certificate is from a CA that is not trusted"
        if not validity.begins_ms <= now_ms < validity.ends_ms:
            return "the certificate has expired, or is not valid yet"
        return None

    def warnings(self) -> list[str]:
        """Return the warning about the certificate, if there is one."""
        validity, now_ms = self.validity, self.cluster.clock.system_ms
        if validity is not None and validity.rejection is not None:
            return [f"{CERTIFICATE_WARNING} {_REJECTIONS[validity.rejection]}: {_RENEW}"]
        if validity is None or (validity.begins_ms <= now_ms and now_ms + WARN_MS <= validity.ends_ms):
            return []
        if now_ms < validity.begins_ms:
            return [f"{CERTIFICATE_WARNING} is not valid yet: check the clocks of this node and of the CA's machine"]
        cause, remedy = "", _RENEW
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
        if self.validity.rejection is None and self.validity.id in self.runner.component(Revocations):
            self.validity = replace(self.validity, rejection=Rejection.REVOKED)
        for warning in self.warnings():
            if warning != self._logged[0] or now_ns >= self._logged[1]:
                self._logged = warning, now_ns + LOG_AGAIN_NS
                days = (self.validity.ends_ms - self.cluster.clock.system_ms) // DAY_MS
                if self.validity.rejection is None:
                    self.runner.trace("keys.expire", days=days, hint=warning)
                else:
                    self.runner.trace("keys.rejected", hint=warning)

    def metrics(self) -> dict[str, object]:
        """Return for ``status`` in how many seconds the certificate expires."""
        if self.validity is None:
            return {}
        return {"certificate": {"expires_s": (self.validity.ends_ms - self.cluster.clock.system_ms) // 1000}}
