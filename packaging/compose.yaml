# From the root of the repository: docker compose --file packaging/compose.yaml up --wait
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
    # Loopback only, because there is no authentication yet.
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
