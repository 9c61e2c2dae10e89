# Three combined nodes in the style of confluentinc/cp-kafka.
x-environment: &environment
  CLUSTER_ID: b3R0bGEtY29tcG9zZS0xMg
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
  KAFKA_MIN_INSYNC_REPLICAS: 2
x-node: &node
  image: ottla
  command: bash -c 'export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://$$HOSTNAME:9092; exec /etc/confluent/docker/run'
  healthcheck:
    test: [CMD, /bin/kafka-topics, --bootstrap-server, "localhost:9092", --list]

services:
  kafka:
    <<: *node
    hostname: kafka
    volumes: ["kafka:/var/lib/kafka/data"]
    environment: {<<: *environment, KAFKA_NODE_ID: 1}
  kafka-2:
    <<: *node
    hostname: kafka-2
    volumes: ["kafka-2:/var/lib/kafka/data"]
    environment: {<<: *environment, KAFKA_NODE_ID: 2}
  kafka-3:
    <<: *node
    hostname: kafka-3
    volumes: ["kafka-3:/var/lib/kafka/data"]
    environment: {<<: *environment, KAFKA_NODE_ID: 3}
  init:
    image: ottla
    depends_on:
      kafka: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
      kafka-3: {condition: service_healthy}
    entrypoint: [/bin/sh, -c]
    command:
      - |
        cub kafka-ready -b kafka:9092 3 60
        kafka-topics --bootstrap-server kafka:9092 --create --if-not-exists --topic orders --replication-factor 3
volumes:
  kafka:
  kafka-2:
  kafka-3:
