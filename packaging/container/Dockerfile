# Installs the Debian package in an image. The image cannot be smaller, because `shell` jobs need a shell.
#
#   scripts/package && docker build --file packaging/container/Dockerfile --tag raftq target/package
FROM debian:12-slim
# The slim image excludes /usr/share/doc, but the license texts must be distributed with the binary.
RUN --mount=type=bind,target=/package \
    dpkg --install --path-include='/usr/share/doc/raftq/*LICENSE*' \
      "$(ls /package/raftq_*_"$(dpkg --print-architecture)".deb | tail -n 1)" && \
    install --directory --owner=raftq --group=raftq --mode=700 /data /tls
USER raftq
VOLUME /data
STOPSIGNAL SIGTERM
ENTRYPOINT ["raftq"]
