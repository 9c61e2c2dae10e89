# Three combined nodes in the style of bitnami/kafka, with SASL on every listener.
x-environment: &environment
  KAFKA_KRAFT_CLUSTER_ID: b3R0bGEtY29tcG9zZS0xMg
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093,1@kafka-2:9093,2@kafka-3:9093
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CFG_LISTENERS: CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094
  KAFKA_CFG_ADVERTISED_LISTENERS: CLIENT://:9092,INTERNAL://:9094
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: SCRAM-SHA-256
  KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_CONTROLLER_USER: controller
  KAFKA_CONTROLLER_PASSWORD: controller-secret
  KAFKA_INTER_BROKER_USER: broker
  KAFKA_INTER_BROKER_PASSWORD: broker-secret
  KAFKA_CLIENT_LISTENER_NAME: CLIENT
  KAFKA_CLIENT_USERS: alice,bob
  KAFKA_CLIENT_PASSWORDS: alice-secret,bob-secret
x-node: &node
  image: ottla
  healthcheck:
    test: kafka-topics.sh --bootstrap-server localhost:9092 --command-config /opt/bitnami/kafka/config/producer.properties --list

services:
  kafka:
    <<: *node
    volumes: ["kafka:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_CFG_NODE_ID: 0}
  kafka-2:
    <<: *node
    volumes: ["kafka-2:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_CFG_NODE_ID: 1}
  kafka-3:
    <<: *node
    volumes: ["kafka-3:/bitnami/kafka"]
    environment: {<<: *environment, KAFKA_CFG_NODE_ID: 2}
  init:
    image: ottla
    depends_on:
      kafka: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
      kafka-3: {condition: service_healthy}
    command:
      - /bin/bash
      - -c
      - |
        cat > /tmp/client.properties <<END
        security.protocol=SASL_PLAINTEXT
        sasl.mechanism=SCRAM-SHA-256
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="bob" password="bob-secret";
        END
        /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --command-config /tmp/client.properties \
          --create --if-not-exists --topic orders --replication-factor 3
volumes:
  kafka:
  kafka-2:
  kafka-3:
