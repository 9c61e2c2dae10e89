#!/bin/bash
# The command of bitnami/kafka.
exec /usr/bin/ottla docker-start "$@"
