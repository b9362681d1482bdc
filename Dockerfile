# The official image of Redis with the module and the program, on Debian or on Alpine Linux. After `make dist`:
#
#   docker build -t redis-lock .
#   docker build -t redis-lock --build-arg REDIS=8.0-alpine .
ARG REDIS=8.0-bookworm

FROM redis:${REDIS} AS unpack
COPY target/dist/redis-lock-*-*.tar.gz /dist/
WORKDIR /unpacked
RUN if [ -e "/lib/ld-musl-$(uname -m).so.1" ]; then libc=musl; else libc=gnu; fi \
 && tar -xzf "/dist/redis-lock-$(uname -m)-$libc.tar.gz"

FROM redis:${REDIS}
COPY --from=unpack /unpacked/bin/redis-lock /usr/local/bin/
COPY --from=unpack /unpacked/lib/redis/modules/libredis_lock.so /usr/local/lib/redis-lock/
COPY --from=unpack /unpacked/share/redis-lock/redis.conf /usr/local/etc/redis/
# The entrypoint passes --loadmodule for each file in /usr/local/lib/redis/modules. After CONFIG REWRITE, the next start
# would load these modules twice, and fail. So they move to another folder, and redis.conf loads them.
# In a container, the server listens on all addresses. Docker decides which ports are reachable.
RUN conf=/usr/local/etc/redis/redis.conf \
 && sed -i -e 's|^loadmodule .*|loadmodule /usr/local/lib/redis-lock/libredis_lock.so|' \
           -e '/^bind /d' -e '/^protected-mode /d' "$conf" \
 && for module in /usr/local/lib/redis/modules/*.so; do \
      [ -e "$module" ] || continue; \
      mv "$module" /usr/local/lib/redis/ && echo "loadmodule /usr/local/lib/redis/${module##*/}" >>"$conf"; \
    done \
 && chown -R redis:redis /usr/local/etc/redis
CMD ["redis-server", "/usr/local/etc/redis/redis.conf"]
