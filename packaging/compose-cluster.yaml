# Three members on one machine, with TLS and the user admin. See docs/guides/install.md.
# Kafka clients in other containers use daybook-1:9092 and so on. Those on the host arrive at the listeners named host.
name: daybook-cluster

x-environment: &environment
  DAYBOOK_CLUSTER_LISTEN: 0.0.0.0:2114
  DAYBOOK_CLUSTER_JOIN: daybook-1:2114,daybook-2:2114,daybook-3:2114
  DAYBOOK_CLUSTER_BOOTSTRAP: "true"
  DAYBOOK_CLUSTER_SECRET: ${DAYBOOK_CLUSTER_SECRET:?set it to at least 16 random characters}
  DAYBOOK_CLUSTER_PREVIOUS_SECRET: ${DAYBOOK_CLUSTER_PREVIOUS_SECRET:-}
  DAYBOOK_SECURITY_ADMIN_PASSWORD: ${DAYBOOK_PASSWORD:?set it to the password of the user admin}
  DAYBOOK_TLS_CERTIFICATE: /etc/daybook/tls/node.crt
  DAYBOOK_TLS_KEY: /etc/daybook/tls/node.key
  DAYBOOK_TLS_CLUSTER_CA: /etc/daybook/tls/ca.crt
  # For commands that run in a container.
  DAYBOOK_CA: /etc/daybook/tls/ca.crt

x-member: &member
  image: daybook:local
  pull_policy: never
  depends_on:
    certificates: { condition: service_completed_successfully }
  healthcheck:
    test: [CMD, curl, -fsS, --cacert, /etc/daybook/tls/ca.crt, "https://localhost:2113/readyz"]
    interval: 5s
    timeout: 5s
    start_period: 10m
  ulimits:
    nofile: 262144
  restart: unless-stopped
  # After SIGTERM, a member hands over, uploads its last entries and writes a checkpoint.
  stop_grace_period: 2m

services:
  # Creates a development CA once, and renews the certificate of the members at each start. The key of the CA stays
  # in the volume ca, which no member mounts.
  certificates:
    image: daybook:local
    pull_policy: never
    command: [cert, dev, /var/lib/daybook-ca, --node-dir, /var/lib/daybook, --host, daybook-1, --host, daybook-2, --host, daybook-3]
    healthcheck: { disable: true }
    # Volumes at these paths belong to the user of the image.
    volumes: ["ca:/var/lib/daybook-ca", "tls:/var/lib/daybook"]

  daybook-1:
    <<: *member
    environment:
      <<: *environment
      DAYBOOK_CLUSTER_ADVERTISED: daybook-1:2114
      DAYBOOK_KAFKA_ADVERTISED: daybook-1:9092
      DAYBOOK_KAFKA_EXTRA_LISTENERS: host=0.0.0.0:19092@127.0.0.1:9092
      DAYBOOK_HTTP_ADVERTISED: 127.0.0.1:2113
      DAYBOOK_SQL_ADVERTISED: 127.0.0.1:5433
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:2113:2113", "127.0.0.1:5433:5433"]
    volumes: ["data-1:/var/lib/daybook", "tls:/etc/daybook/tls:ro"]

  daybook-2:
    <<: *member
    environment:
      <<: *environment
      DAYBOOK_CLUSTER_ADVERTISED: daybook-2:2114
      DAYBOOK_KAFKA_ADVERTISED: daybook-2:9092
      DAYBOOK_KAFKA_EXTRA_LISTENERS: host=0.0.0.0:19092@127.0.0.1:9093
      DAYBOOK_HTTP_ADVERTISED: 127.0.0.1:2123
      DAYBOOK_SQL_ADVERTISED: 127.0.0.1:5434
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:2123:2113", "127.0.0.1:5434:5433"]
    volumes: ["data-2:/var/lib/daybook", "tls:/etc/daybook/tls:ro"]

  daybook-3:
    <<: *member
    environment:
      <<: *environment
      DAYBOOK_CLUSTER_ADVERTISED: daybook-3:2114
      DAYBOOK_KAFKA_ADVERTISED: daybook-3:9092
      DAYBOOK_KAFKA_EXTRA_LISTENERS: host=0.0.0.0:19092@127.0.0.1:9094
      DAYBOOK_HTTP_ADVERTISED: 127.0.0.1:2133
      DAYBOOK_SQL_ADVERTISED: 127.0.0.1:5435
    ports: ["127.0.0.1:9094:19092", "127.0.0.1:2133:2113", "127.0.0.1:5435:5433"]
    volumes: ["data-3:/var/lib/daybook", "tls:/etc/daybook/tls:ro"]

volumes:
  ca:
  tls:
  data-1:
  data-2:
  data-3:
