"""The principals, the cluster state and the requests of test_authorization.py."""
