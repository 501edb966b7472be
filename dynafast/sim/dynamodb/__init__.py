"""Simulation of the DynamoDB gateway: its real operations, while it stalls and dies. Needs the extra ``dynamodb``."""
