"""Point-in-time recovery and encryption, which the operator provides."""

from contextlib import closing

import boto3
import pytest
from botocore.exceptions import ClientError

from dynafast.testing import Cluster
from tests.dynamodb.service import TABLE

NAME = {"TableName": "things"}
KEY_ARN = "arn:aws:kms:us-east-1:000000000000:key/1234"


def recover(client, **wanted):
    client.update_continuous_backups(**NAME, PointInTimeRecoverySpecification=wanted)


def settings(client):
    backups = client.describe_continuous_backups(**NAME)["ContinuousBackupsDescription"]
    return backups["PointInTimeRecoveryDescription"], client.describe_table(**NAME)["Table"].get("SSEDescription")


def test_each_setting_needs_its_flag_to_be_switched_on_but_not_off():
    with (
        Cluster(1, durability="interval") as cluster,
        closing(boto3.client("dynamodb", **cluster.dynamodb("--operator-encryption").boto3_options)) as encrypting,
        closing(boto3.client("dynamodb", **cluster.dynamodb("--operator-backups").boto3_options)) as backing_up,
    ):
        with pytest.raises(ClientError, match=r"not supported.*--operator-encryption"):
            backing_up.create_table(**TABLE, SSESpecification={"Enabled": True})
        with pytest.raises(ClientError, match="no effect unless Enabled"):
            encrypting.create_table(**TABLE, SSESpecification={"SSEType": "KMS", "KMSMasterKeyId": KEY_ARN})
        created = encrypting.create_table(**TABLE, SSESpecification={"Enabled": True})["TableDescription"]
        assert created["SSEDescription"]["KMSMasterKeyArn"].endswith(":alias/aws/dynamodb")
        with pytest.raises(ClientError, match=r"not supported.*--operator-backups"):
            recover(encrypting, PointInTimeRecoveryEnabled=True)

        with pytest.raises(ClientError, match="DisassociationProtectionEnabled is not supported"):
            encrypting.update_table(**NAME, TableClass="STANDARD", DisassociationProtectionEnabled=True)

        recover(backing_up, PointInTimeRecoveryEnabled=True, RecoveryPeriodInDays=7)
        for key in ("1234", KEY_ARN):
            encrypting.update_table(**NAME, SSESpecification={"Enabled": True, "SSEType": "KMS", "KMSMasterKeyId": key})
            assert settings(backing_up) == (
                {"PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": 7},
                {"Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": KEY_ARN},
            )

        for _ in range(2):
            recover(encrypting, PointInTimeRecoveryEnabled=False)
            backing_up.update_table(**NAME, SSESpecification={"Enabled": False, "KMSMasterKeyId": KEY_ARN})
            assert settings(encrypting) == ({"PointInTimeRecoveryStatus": "DISABLED"}, None)
