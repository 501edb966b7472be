"""Requests to S3: finds the region and the credentials, renews those, and turns botocore's errors into OSError."""

import os
from http import HTTPStatus
from typing import Any

import botocore.session
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

# Servers differ in their codes for expired and revoked credentials, and the response to a HEAD has no code.
_CREDENTIAL_STATUSES = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


class ChangedError(OSError):
    """An object is no longer what it was."""


class ConcurrentWriteError(ChangedError):
    """Another write of the object is in flight, and may yet fail."""


class _CredentialsError(ConnectionError):
    """Other credentials may help."""


class S3Client:
    """Credentials, region and endpoint are found as by the AWS CLI."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._client: Any = None

    def request(self, operation: str, **fields: Any) -> Any:
        """Return the response to a request. A ``Body`` must be a file, and all of it is sent.

        botocore reads a credentials file only once. So if the credentials are refused, a new session looks for them
        again, and sends the request once more.
        """
        try:
            return self._send(operation, fields)
        except _CredentialsError:
            if self._client is not None:
                self._client.close()
                self._client = None
        return self._send(operation, fields)

    def _send(self, operation: str, fields: dict[str, Any]) -> Any:
        if "Body" in fields:
            fields["Body"].seek(0)
        try:
            self._client = self._client or self._connect()
            return getattr(self._client, operation)(**fields)
        except ClientError as error:
            raise _refusal(error.response) from error
        except NoCredentialsError as error:
            raise _CredentialsError(
                "no credentials were found: set AWS_PROFILE, or AWS_ACCESS_KEY_ID and its secret"
            ) from error
        except RuntimeError as error:  # botocore's error if a provider returns credentials that have expired
            raise _CredentialsError(str(error)) from error
        except (BotoCoreError, ValueError, OSError) as error:
            # The text may have the endpoint's URL, and a password in that.
            raise ConnectionError(type(error).__name__ if "@" in str(error) else str(error)) from error

    def _connect(self) -> Any:
        session = botocore.session.get_session()
        if region := os.environ.get("AWS_REGION"):  # botocore itself reads only AWS_DEFAULT_REGION
            session.set_config_variable("region", region)
        return session.create_client("s3", config=self._config)


def _refusal(response: dict[str, Any]) -> OSError:
    """Return the error for a response. It is a ConnectionError unless the object is to blame."""
    code, message = (response.get("Error", {}).get(field) for field in ("Code", "Message"))
    text = f"{message} ({code})"
    if code == "InvalidObjectState":
        return OSError("it is archived, and needs aws s3api restore-object first")
    if code == "ConditionalRequestConflict":
        return ConcurrentWriteError(text)
    if code in ("PreconditionFailed", "NoSuchKey", "NoSuchUpload"):
        return ChangedError(text)
    if response.get("ResponseMetadata", {}).get("HTTPStatusCode") in _CREDENTIAL_STATUSES:
        return _CredentialsError(text)
    return ConnectionError(text)
