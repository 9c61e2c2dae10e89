# A controller and two brokers in the style of apache/kafka.
x-environment: &environment
  CLUSTER_ID: b3R0bGEtY29tcG9zZS0xMg
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LOG_DIRS: /var/lib/kafka/data
x-broker-environment: &broker-environment
  <<: *environment
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 2
x-broker: &broker
  image: ottla
  depends_on: [controller]
  healthcheck:
    test: [CMD, /opt/kafka/bin/kafka-cluster.sh, cluster-id, --bootstrap-server, "localhost:9092"]

services:
  controller:
    image: ottla
    volumes: ["controller:/var/lib/kafka/data"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
    healthcheck:
      test: [CMD, nc, -z, localhost, "9093"]
  kafka:
    <<: *broker
    volumes: ["kafka:/var/lib/kafka/data"]
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
  kafka-2:
    <<: *broker
    command: [sh, -c, "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://$$(hostname):9092 && exec /etc/kafka/docker/run"]
    volumes: ["kafka-2:/var/lib/kafka/data"]
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 3
  init:
    image: ottla
    depends_on:
      kafka: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
    entrypoint: [/bin/bash, -c]
    command:
      - /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic orders --replication-factor 2
volumes:
  controller:
  kafka:
  kafka-2:
