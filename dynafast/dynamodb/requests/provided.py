"""Point-in-time recovery and encryption: settings that the gateway only records and reports.

Switching one on would promise what dynafast does not do, so it needs a flag by which the operator vouches for it.
"""

from dynafast.dynamodb.errors import UnknownOperation, ValidationError, invalid
from dynafast.dynamodb.requests.table_rules import Json
from dynafast.dynamodb.steps import Context
from dynafast.dynamodb.tables.schema import Definition

BACKUPS, ENCRYPTION = "--operator-backups", "--operator-encryption"
RECOVERY_DAYS = 35  # Amazon's default


def set_encryption(context: Context, description: Json, wanted: Json) -> None:
    """Record an ``SSESpecification`` in a table's description."""
    if not wanted.get("Enabled"):
        if "Enabled" not in wanted and wanted.get("KMSMasterKeyId"):
            raise invalid("KMSMasterKeyId has no effect unless Enabled is true")
        description.pop("SSEDescription", None)
        return
    if ENCRYPTION not in context.provided:
        raise ValidationError(
            "SSESpecification (encryption with a KMS key) is not supported by dynafast. "
            f"If the nodes' disks are encrypted, start the gateway with {ENCRYPTION} to have the setting recorded"
        )
    if wanted.get("SSEType", "KMS") != "KMS":
        raise invalid(f"SSEType {wanted['SSEType']} is not supported")
    key = wanted.get("KMSMasterKeyId") or "alias/aws/dynamodb"
    if len(key) > 2048:  # as in KMS
        raise invalid("KMSMasterKeyId is too long")
    if not key.startswith("arn:"):
        _, partition, _, region, account, _ = description["TableArn"].split(":")
        key = f"arn:{partition}:kms:{region}:{account}:{key if key.startswith('alias/') else f'key/{key}'}"
    description["SSEDescription"] = {"Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": key}


def set_recovery(context: Context, definition: Definition, wanted: Json) -> None:
    """Record a ``PointInTimeRecoverySpecification`` in a table's definition."""
    if not wanted["PointInTimeRecoveryEnabled"]:
        definition.pop("recovery_days", None)
    elif BACKUPS in context.provided:
        definition["recovery_days"] = wanted.get("RecoveryPeriodInDays", RECOVERY_DAYS)
    else:
        raise UnknownOperation(
            "Point-in-time recovery is not supported by dynafast. "
            f"If you back up the cluster yourself, start the gateway with {BACKUPS} to have the setting recorded"
        )


def describe_recovery(definition: Definition) -> Json:
    """Return the response to DescribeContinuousBackups. It names no restorable times, since the gateway knows none."""
    days = definition.get("recovery_days")
    status = "DISABLED" if days is None else "ENABLED"
    recovery = {"PointInTimeRecoveryStatus": status} | ({} if days is None else {"RecoveryPeriodInDays": days})
    return {
        "ContinuousBackupsDescription": {"ContinuousBackupsStatus": status, "PointInTimeRecoveryDescription": recovery}
    }
