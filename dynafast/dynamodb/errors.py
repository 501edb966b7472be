"""The errors of DynamoDB's API. SDKs choose the exception that they raise, and whether to retry, by ``__type``."""

from collections.abc import Sequence
from typing import Any

from dynafast.errors import without_tokens


class ApiError(Exception):
    """An error response. Keyword arguments become further fields of its body."""

    code = "InternalFailure"
    status = 400
    namespace = "com.amazonaws.dynamodb.v20120810"
    message_field = "message"
    default_message = ""

    def __init__(self, message: str | None = None, **fields: Any) -> None:
        self.message = self.default_message if message is None else without_tokens(message)
        self.fields = fields
        super().__init__(self.message)

    def body(self) -> dict[str, Any]:
        """The JSON document of the response."""
        return {"__type": f"{self.namespace}#{self.code}", self.message_field: self.message, **self.fields}

    def reason(self) -> dict[str, Any]:
        """This error as an entry of a cancelled transaction's ``CancellationReasons``."""
        return {"Code": self.code.removesuffix("Exception"), "Message": self.message, **self.fields}


class ValidationError(ApiError):
    """The request is well-formed JSON, but breaks a rule of the API."""

    code = "ValidationException"
    namespace = "com.amazon.coral.validate"

    def reason(self) -> dict[str, Any]:
        """This error as an entry of a cancelled transaction's ``CancellationReasons``."""
        return {"Code": "ValidationError", "Message": self.message}


class _ServiceError(ApiError):
    """An error of the layer in front of the database."""

    namespace = "com.amazon.coral.service"


class SerializationError(_ServiceError):
    """The body is not JSON, or a member has the wrong JSON type."""

    code = "SerializationException"
    message_field = "Message"


class UnknownOperation(_ServiceError):
    """The operation does not exist, or is not implemented."""

    code = "UnknownOperationException"


class AccessDenied(_ServiceError):
    """The token lacks the right."""

    code = "AccessDeniedException"
    message_field = "Message"


class UnrecognizedClient(_ServiceError):
    """The token is not valid."""

    code = "UnrecognizedClientException"
    default_message = "The security token included in the request is invalid."


class MissingAuthenticationToken(_ServiceError):
    """The request has no credentials."""

    code = "MissingAuthenticationTokenException"
    default_message = "Request is missing Authentication Token"


class RequestTooLarge(_ServiceError):
    """The body exceeds the limit."""

    code = "RequestEntityTooLargeException"
    status = 413


class Throttling(ApiError):
    """The server is overloaded and did nothing. SDKs retry."""

    code = "ThrottlingException"
    namespace = "com.amazon.coral.availability"


class ResourceNotFound(ApiError):
    """The table does not exist."""

    code = "ResourceNotFoundException"
    default_message = "Requested resource not found"


class ResourceInUse(ApiError):
    """The table exists already, or its state does not allow the change."""

    code = "ResourceInUseException"


class LimitExceeded(ApiError):
    """A quota is used up."""

    code = "LimitExceededException"


class ConditionalCheckFailed(ApiError):
    """The condition of a write is false. ``item`` is returned with the error."""

    code = "ConditionalCheckFailedException"

    def __init__(self, item: object = None) -> None:
        super().__init__("The conditional request failed", **({"Item": item} if item else {}))


class TransactionConflict(ApiError):
    """A transaction in flight holds the item."""

    code = "TransactionConflictException"
    default_message = "Transaction is ongoing for the item"


class TransactionInProgress(ApiError):
    """A transaction with the same ``ClientRequestToken`` is in flight."""

    code = "TransactionInProgressException"
    message_field = "Message"
    default_message = "The transaction with the given request token is already in progress"


class IdempotentParameterMismatch(ApiError):
    """A ``ClientRequestToken`` was used again for a different request."""

    code = "IdempotentParameterMismatchException"
    message_field = "Message"
    default_message = "Request is different from the previous request with the same client token"


class TransactionCanceled(ApiError):
    """A transaction changed nothing. ``reasons`` has an entry per action: its error, or None."""

    code = "TransactionCanceledException"
    message_field = "Message"

    def __init__(self, reasons: Sequence[ApiError | None]) -> None:
        entries = [{"Code": "None"} if error is None else error.reason() for error in reasons]
        codes = ", ".join(entry["Code"] for entry in entries)
        super().__init__(
            f"Transaction cancelled, please refer cancellation reasons for specific reasons [{codes}]",
            CancellationReasons=entries,
        )


class InternalServerError(ApiError):
    """The request failed, and a write may or may not have taken effect. SDKs retry."""

    code = "InternalServerError"
    status = 500


class ServiceUnavailable(ApiError):
    """Too few nodes respond. SDKs retry."""

    code = "ServiceUnavailable"
    status = 503


def invalid(text: str) -> ValidationError:
    """A validation error with the prefix that Amazon gives to most of them."""
    return ValidationError(f"One or more parameter values were invalid: {text}")


def detected(*faults: str) -> ValidationError:
    """A validation error that counts and lists its causes."""
    plural = "s" if len(faults) > 1 else ""
    return ValidationError(f"{len(faults)} validation error{plural} detected: {'; '.join(faults)}")


def unsupported(feature: str) -> ValidationError:
    """The refusal of a parameter that asks for a feature which dynafast lacks."""
    return ValidationError(f"{feature} is not supported by dynafast")


def wrong_json_type(found: object, expected: str) -> SerializationError:
    """The error for a member that is not of the type ``expected``: String, Integer, List, Map and so on."""
    if isinstance(found, dict):
        return SerializationError("Start of structure or map found where not expected")
    if isinstance(found, list):
        return SerializationError("Start of list found where not expected")
    if expected in ("List", "Map", "Structure"):
        return SerializationError("Unexpected field type")
    if found is None or isinstance(found, bool):
        token = "NULL" if found is None else str(found).upper()
    else:
        token = "STRING" if isinstance(found, str) else "NUMBER"
    return SerializationError(f"{token}_VALUE cannot be converted to {expected}")
