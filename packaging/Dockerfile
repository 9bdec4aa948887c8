# From the root of the repository: docker build --file packaging/Dockerfile --tag daybook:local .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --locked -p daybook-cli --profile dist && cp target/dist/daybook /daybook

FROM debian:bookworm-slim
# The certificates are for TLS connections to PostgreSQL sources. The health check uses curl.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 daybook \
    && useradd --uid 10001 --gid daybook --home-dir /var/lib/daybook --no-create-home --shell /usr/sbin/nologin daybook \
    && install -d -o daybook -g daybook -m 0750 /var/lib/daybook
COPY --from=build /daybook /usr/bin/daybook
USER 10001:10001

# On these addresses, the first start needs DAYBOOK_SECURITY_ADMIN_PASSWORD, or DAYBOOK_SECURITY_ALLOW_ANONYMOUS=true.
ENV DAYBOOK_DATA=/var/lib/daybook \
    DAYBOOK_KAFKA_LISTEN=0.0.0.0:9092 \
    DAYBOOK_KAFKA_ADVERTISED=127.0.0.1:9092 \
    DAYBOOK_HTTP_LISTEN=0.0.0.0:2113 \
    DAYBOOK_SQL_LISTEN=0.0.0.0:5433
EXPOSE 9092 2113 5433
VOLUME /var/lib/daybook
HEALTHCHECK --interval=10s --timeout=5s --start-period=10m CMD ["curl", "-fsS", "http://127.0.0.1:2113/readyz"]
ENTRYPOINT ["/usr/bin/daybook"]
CMD ["serve"]
