# The acemq CLI. From the repository's root:
#
#     docker build --file deploy/Dockerfile --tag acemq:0.4.0 .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package acemq-cli

FROM debian:bookworm-slim
# The CAs that amqps:// trusts by default.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /src/target/release/acemq /usr/local/bin/
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 65532:65532
EXPOSE 9464
ENTRYPOINT ["acemq"]
CMD ["relay", "--url-file=/run/secrets/broker-url", "--database-file=/run/secrets/database-url", "--listen=0.0.0.0:9464", "--wait", "--json"]
