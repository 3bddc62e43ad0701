# The optimized build of quokka, with etcd support. Build it from the repository's root:
#
#   docker build -f deploy/Dockerfile -t quokka --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) .
#   docker run --publish 9865:9865 --volume quokka:/var/lib/quokka quokka
#
# The first start prints the token that requests need. With --env QUOKKA_HANDLERS__DEPLOY=true, the
# server takes its code from `quokka deploy`. docs/getting-started/install.md has more.
FROM rust:1-bookworm AS build
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libprotobuf-dev protobuf-compiler \
        mariadb-client-core mariadb-server-core \
    && rm -rf /var/lib/apt/lists/* \
    && rustup component add llvm-tools
WORKDIR /src
COPY . .
# The build context has no .git directory.
ARG SOURCE_COMMIT
RUN deploy/dist/build

FROM debian:bookworm-slim
# Root certificates, for verifying object stores, search servers and identity providers.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# Fixed ids: volumes outlive images, and Kubernetes checks runAsNonRoot only by number.
RUN groupadd --system --gid 999 quokka \
    && useradd --system --uid 999 --gid 999 --no-create-home quokka \
    && install --directory --owner=quokka --group=quokka /var/lib/quokka
COPY --from=build /src/target/dist/quokka /src/deploy/entrypoint.sh /usr/local/bin/
USER 999:999
WORKDIR /var/lib/quokka
VOLUME /var/lib/quokka
EXPOSE 9865
# No HEALTHCHECK: the address and TLS depend on the server's arguments, which a check cannot see.
ENTRYPOINT ["entrypoint.sh"]
CMD ["serve", "--listen", "0.0.0.0:9865"]
