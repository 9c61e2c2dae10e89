# Three nodes, each broker and controller; for clients on this machine: localhost:9092, localhost:9094 and localhost:9096.
#
#   docker compose -f docker/compose.yaml up --build
#
# The console is at http://localhost:9404/console; the other nodes serve it on 9405 and 9406.
# Clients in containers of the same network use node-1:19092, node-2:19092 and node-3:19092.
# The schema registry is at http://localhost:18081, and for containers on port 8081 of every node.
# The REST API is at http://localhost:18082, and for containers on port 8082 of every node.
# `--profile monitoring` adds Prometheus with alert rules on localhost:9090, and Grafana with a dashboard on localhost:3000.

x-node: &node
  image: ottla
  pull_policy: never
  stop_grace_period: 1m
  restart: unless-stopped

x-environment: &environment
  CLUSTER_ID: b3R0bGEtY29tcG9zZS0xMg
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node-1:19093,2@node-2:19093,3@node-3:19093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_LOG_DIRS: /var/lib/ottla/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  # A request to a published port is not local to the container. The console has no login here, so keep the ports on 127.0.0.1.
  KAFKA_HTTP_CONSOLE_ALLOW_REMOTE: "true"
  KAFKA_SCHEMA_REGISTRY_LISTENER: ":8081"
  KAFKA_REST_LISTENER: ":8082"

services:
  node-1:
    <<: *node
    # For all of them: services that export the same image at once fail.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: node-1
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9404:9404"
      - "127.0.0.1:${OTTLA_REGISTRY_PORT:-18081}:8081"
      - "127.0.0.1:${OTTLA_REST_PORT:-18082}:8082"
    volumes: ["node-1:/var/lib/ottla"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      OTTLA_CONSOLE_URL: http://localhost:9404/console
      KAFKA_LISTENERS: INTERNAL://:19092,CONTROLLER://:19093,EXTERNAL://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node-1:19092,EXTERNAL://localhost:9092
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9405:9404"]
    volumes: ["node-2:/var/lib/ottla"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      OTTLA_CONSOLE_URL: http://localhost:9405/console
      KAFKA_LISTENERS: INTERNAL://:19092,CONTROLLER://:19093,EXTERNAL://:9094
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node-2:19092,EXTERNAL://localhost:9094
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:9096:9096", "127.0.0.1:9406:9404"]
    volumes: ["node-3:/var/lib/ottla"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      OTTLA_CONSOLE_URL: http://localhost:9406/console
      KAFKA_LISTENERS: INTERNAL://:19092,CONTROLLER://:19093,EXTERNAL://:9096
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node-3:19092,EXTERNAL://localhost:9096
  # Creates what resources.yaml lists. It keeps running, because `up --wait` fails if a service exits, even with status 0.
  apply:
    image: ottla
    pull_policy: never
    depends_on: [node-1, node-2, node-3]
    command:
      - sh
      - -ec
      - |
        rm -f /tmp/applied
        ottla apply /resources.yaml --wait 5m --bootstrap-server node-1:19092,node-2:19092,node-3:19092
        touch /tmp/applied
        exec sleep 3650d
    init: true
    volumes: ["./resources.yaml:/resources.yaml:ro"]
    healthcheck:
      test: [CMD, test, -e, /tmp/applied]
  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./monitoring:/etc/prometheus:ro"]
  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./monitoring/grafana:/etc/grafana/provisioning:ro"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/ottla.json

volumes:
  node-1:
  node-2:
  node-3:
