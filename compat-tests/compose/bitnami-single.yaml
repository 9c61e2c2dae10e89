# One node in the style of bitnami/kafka: no quorum, no replication factors and no log directory.
services:
  kafka:
    image: ottla
    user: "1001:0"
    ports: ["9092:9092"]
    volumes: ["data:/bitnami"]
    environment:
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_ENABLE_KRAFT=yes
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
    healthcheck:
      test: [CMD-SHELL, "kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --list"]
  init:
    image: ottla
    depends_on: [kafka]
    entrypoint: /bin/sh
    command: -c "until nc -z kafka 9092; do sleep 0.1; done; kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic orders"
volumes:
  data:
