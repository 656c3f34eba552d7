# Three nodes and a worker on one machine, to try it out.
#
#   scripts/package
#   docker build --file packaging/container/Dockerfile --tag raftq target/package
#   cd packaging/container
#   docker compose up --detach
#   docker compose exec n1 raftq status
#   docker compose exec n1 raftq submit --follow -- date
#
# `podman` and `podman-compose` do the same. On Debian 12 they need golang-github-containernetworking-plugin-dnsname, and not
# netavark: its name server may hang once a container has stopped.
#
# The nodes speak TLS, and ask everybody for a token. `raftq` in their containers has an administrator's. The web page at
# https://127.0.0.1:7401/ asks for it as well:
#
#   docker compose exec n1 cat /access/token
#
# Browsers warn of the page's certificate, because they don't know its CA. `docker compose down` keeps the data, and
# `docker compose down --volumes` deletes them.
name: raftq

x-image: &image
  image: raftq
  # It is built here, not pulled.
  pull_policy: never

x-service: &service
  <<: *image
  # Reaps what commands leave behind.
  init: true
  restart: on-failure
  # A node lets its jobs end and another one lead before it stops. A worker lets its jobs end, or gives them back.
  stop_grace_period: 60s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *service
  # Remove --init-if-new once you rely on the cluster: nodes that lost all their volumes would form a new one.
  command: [node, --config, /etc/raftq/cluster.toml, --init-if-new]
  depends_on: { certificates: { condition: service_completed_successfully } }
  healthcheck:
    test: [CMD-SHELL, 'raftq --server "$$HOSTNAME:7401" --timeout 2s cluster status']
    interval: 10s
    start_period: 30s

# How `raftq` reaches the cluster.
x-client: &client
  RAFTQ_SERVER: "n1:7401,n2:7401,n3:7401"
  RAFTQ_CA: /access/api-ca.pem
  RAFTQ_TOKEN_FILE: /access/token

services:
  # Makes a CA, and a certificate for each node, and renews those that end soon. Each node sees only its own, and commands
  # see no key.
  certificates:
    <<: *image
    # New volumes belong to root.
    user: root
    entrypoint: [sh, -ec]
    command:
      - |
        [ -e /data/ca ] || raftq certs init /data/ca --name compose
        for id in 1 2 3; do
          tls=/n$$id/tls
          [ -e $$tls ] || raftq certs node $$id --ca /data/ca --host n$$id --host 127.0.0.1 --out $$tls
          raftq certs renew --ca /data/ca $$tls
          chown -R raftq: $$tls
        done
        install -d -o raftq -g raftq -m 700 /n1 /n2 /n3 /access/admin /access/work
        for role in admin work; do install -m 644 /data/ca/api-ca.pem /access/$$role/; done
    volumes: ["ca:/data", "n1:/n1", "n2:/n2", "n3:/n3", "admin:/access/admin", "work:/access/work"]
  # Makes a token for whoever uses the nodes' containers, and one for the worker.
  tokens:
    <<: *image
    depends_on: { n1: { condition: service_started } }
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        for role in admin work; do
          cd /access/$$role
          [ ! -e token ] || continue
          raftq --server unix:/data/admin.sock --timeout 60s token create $$role --role $$role --expires never >new
          mv new token
        done
    volumes: ["n1:/data", "admin:/access/admin", "work:/access/work"]
  # Each node has a volume of its own: three copies on one are one copy.
  n1:
    <<: *node
    hostname: n1
    environment: { <<: *client, RAFTQ_NODE_ID: 1 }
    volumes: ["n1:/data", "admin:/access:ro", "./node.toml:/etc/raftq/cluster.toml:ro,z"]
    ports: ["127.0.0.1:7401:7401"]
  n2:
    <<: *node
    hostname: n2
    environment: { <<: *client, RAFTQ_NODE_ID: 2 }
    volumes: ["n2:/data", "admin:/access:ro", "./node.toml:/etc/raftq/cluster.toml:ro,z"]
  n3:
    <<: *node
    hostname: n3
    environment: { <<: *client, RAFTQ_NODE_ID: 3 }
    volumes: ["n3:/data", "admin:/access:ro", "./node.toml:/etc/raftq/cluster.toml:ro,z"]
  worker:
    <<: *service
    # 15 s less than stop_grace_period, to stop the remaining commands and report them.
    command: [worker, --grace, 45s]
    depends_on: { tokens: { condition: service_completed_successfully } }
    environment: *client
    volumes: ["work:/access:ro"]
    # Otherwise Docker makes a volume for it that nobody deletes.
    tmpfs: [/data]

volumes: { n1: {}, n2: {}, n3: {}, ca: {}, admin: {}, work: {} }
