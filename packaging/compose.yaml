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
      # For Kafka clients on the host. If they run in other containers of this project, use daybook:9092.
      DAYBOOK_KAFKA_ADVERTISED: 127.0.0.1:9092
      # The password of the user admin. It is needed only for the first start.
      DAYBOOK_SECURITY_ADMIN_PASSWORD: ${DAYBOOK_PASSWORD:-}
    # Loopback only, because this file does not set up TLS.
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:2113:2113"
      - "127.0.0.1:5433:5433"
    volumes:
      - data:/var/lib/daybook
    ulimits:
      nofile: 262144
    restart: unless-stopped
    # After SIGTERM, the server writes a last checkpoint.
    stop_grace_period: 2m

volumes:
  data:
