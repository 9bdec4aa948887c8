# From the root of the repository: DAYBOOK_PASSWORD=... docker compose --file packaging/compose.yaml up --wait
name: daybook

services:
  daybook:
    image: daybook:local
    pull_policy: build
    build:
      context: ..
      dockerfile: packaging/Dockerfile
    environment:
      # Kafka clients in other containers use daybook:9092. Those on the host use 127.0.0.1:9092, which leads to this listener.
      DAYBOOK_KAFKA_EXTRA_LISTENERS: host=0.0.0.0:19092@127.0.0.1:9092
      # The password of the user admin. It is needed only for the first start.
      DAYBOOK_SECURITY_ADMIN_PASSWORD: ${DAYBOOK_PASSWORD:-}
    # Loopback only, because this file does not set up TLS.
    ports:
      - "127.0.0.1:9092:19092"
      - "127.0.0.1:2113:2113"
      - "127.0.0.1:5433:5433"
    volumes:
      - data:/var/lib/daybook
    read_only: true
    tmpfs: [/tmp]
    ulimits:
      nofile: 262144
    restart: unless-stopped
    # After SIGTERM, the server writes a last checkpoint.
    stop_grace_period: 2m

volumes:
  data:
