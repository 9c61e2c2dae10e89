"""Runs ottla, a Kafka server, for tests: `Cluster` here, and fixtures such as `kafka_broker` and `kafka_cluster` under pytest."""
from ._binary import find_binary
from ._cluster import Cluster, Node, Security
from ._process import ClusterError

__all__ = ["Cluster", "ClusterError", "Node", "Security", "find_binary"]
