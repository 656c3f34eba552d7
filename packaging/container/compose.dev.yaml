# One node for developing an application, without TLS or tokens. Copy the service and its volume into your own Compose file.
#
# Other services use RAFTQ_SERVER=raftq:7401. On the host, the clients find the node without any setting, and the web UI is at
# http://127.0.0.1:7401/. The top of compose.yaml explains how to build the image.
services:
  raftq:
    image: raftq
    pull_policy: never
    init: true
    command: [node, --data-dir, /data/node, --api, "0.0.0.0:7401", --advertise-api, "raftq:7401", --insecure]
    # Anyone who reaches the port controls the node, so keep it on loopback.
    ports: ["127.0.0.1:7401:7401"]
    volumes: ["raftq:/data"]
    healthcheck:
      test: [CMD, raftq, --timeout, 2s, queues]
      interval: 2s
      start_period: 30s

volumes: { raftq: {} }
