"""The paper's latency promise, while nodes fail or are sick."""
