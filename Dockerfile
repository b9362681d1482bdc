# The official image of Redis with the module and the program, on Debian or on Alpine Linux, for x86-64 or ARM64:
#
#   docker build -t redis-lock .
#   docker build -t redis-lock --build-arg REDIS=8.12-alpine .
ARG REDIS=8.12-trixie
# A module from Debian 12 also loads on the older images, and in Bitnami's.
ARG RUST=1.100-slim-bookworm

# The module must fit the C library of this image. A module for musl also needs a server with musl for its profile.
FROM redis:${REDIS} AS server
WORKDIR /server
RUN if [ -e "/lib/ld-musl-$(uname -m).so.1" ]; then \
      for word in /usr/local/bin/redis-server $(ldd /usr/local/bin/redis-server); do \
        [ ! -f "$word" ] || cp -L "$word" .; \
      done; \
    else \
      getconf GNU_LIBC_VERSION >glibc; \
    fi

FROM rust:${RUST} AS files
# Debian's mirrors keep only the newest version of a package.
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install -y --no-install-recommends libclang-dev make redis-server \
 && rm -rf /var/lib/apt/lists/*
COPY --from=server /server /server
WORKDIR /src
# .dockerignore lets only the sources through, so a change of a page compiles nothing.
COPY . .
RUN packaging/image-files /server /files && rm -rf target

# The Dockerfile of a release has the same last stage. See packaging/container.
FROM redis:${REDIS}
COPY --from=files /files/bin/redis-lock /usr/local/bin/
COPY --from=files /files/lib/redis/modules/libredis_lock.so /usr/local/lib/redis-lock/
COPY --from=files /files/share/redis-lock/monitoring /usr/local/share/redis-lock/monitoring
COPY --from=files /files/share/redis-lock/LICENSE-* /files/share/redis-lock/NOTICES /usr/local/share/redis-lock/
COPY --from=files /files/share/redis-lock/redis.conf /usr/local/etc/redis/
COPY packaging/entrypoint /usr/local/bin/redis-lock-entrypoint
COPY packaging/check-volume /usr/local/bin/redis-lock-check-volume
# The official entrypoint passes --loadmodule for each file in /usr/local/lib/redis/modules. After CONFIG REWRITE, the next
# start would load these modules twice, and fail. So they move to another folder, and redis.conf loads them.
# In a container, the server listens on all addresses. Without a password, `protected-mode` refuses other hosts.
RUN conf=/usr/local/etc/redis/redis.conf \
 && sed -i -e 's|^loadmodule .*|loadmodule /usr/local/lib/redis-lock/libredis_lock.so|' \
           -e '/^bind /d' "$conf" \
 && for module in /usr/local/lib/redis/modules/*.so; do \
      [ -e "$module" ] || continue; \
      mv "$module" /usr/local/lib/redis/ && echo "loadmodule /usr/local/lib/redis/${module##*/}" >>"$conf"; \
    done \
 && chmod 755 /usr/local/bin/redis-lock-* \
 && chown -R redis:redis /usr/local/etc/redis
# Redis 8.0's image declares this volume, and newer ones do not. Without it, Compose would drop the data in an upgrade.
VOLUME /data
ENTRYPOINT ["redis-lock-entrypoint"]
CMD ["redis-server"]
