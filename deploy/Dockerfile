# quokka with election by etcd. Build it from the repository's root:
#
#   docker build -f deploy/Dockerfile -t quokka --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) .
#   docker run --publish 9865:9865 --volume quokka:/var/lib/quokka quokka
#
# The first start prints the token that requests need. docs/getting-started/install.md has more.
FROM rust:1-bookworm AS build
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libprotobuf-dev protobuf-compiler \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# The build has no .git to ask.
ARG SOURCE_COMMIT
RUN cargo build --release --locked --features etcd

FROM debian:bookworm-slim
# Object stores, search servers and login services are checked against these authorities.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# Fixed numbers: volumes outlive images, and Kubernetes checks runAsNonRoot by number only.
RUN groupadd --system --gid 999 quokka \
    && useradd --system --uid 999 --gid 999 --no-create-home quokka \
    && install --directory --owner=quokka --group=quokka /var/lib/quokka
COPY --from=build /src/target/release/quokka /src/deploy/entrypoint.sh /usr/local/bin/
USER 999:999
WORKDIR /var/lib/quokka
VOLUME /var/lib/quokka
EXPOSE 9865
# No HEALTHCHECK: address and TLS follow from the server's arguments, which a check is not given.
ENTRYPOINT ["entrypoint.sh"]
CMD ["serve", "--listen", "0.0.0.0:9865"]
