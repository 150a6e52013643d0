# Three nodes and a balancer on one machine; clients connect to 127.0.0.1:9000.
#   docker compose -f scripts/packaging/compose.yaml up --build --wait
#   docker compose -f scripts/packaging/compose.yaml exec node-1 cat /secrets/password
name: marline

x-service: &service
  image: marline
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 60s
  depends_on:
    secrets: {condition: service_completed_successfully}

x-node: &node
  <<: *service
  environment:
    MARLINE_CLUSTER: node-1:8001,node-2:8001,node-3:8001
    MARLINE_CLUSTER_SECRET_FILE: /secrets/cluster-secret
    MARLINE_PASSWORD_FILE: /secrets/password

services:
  # Creates the cluster secret and the password at the first start. The volume gets the owner of the image's /data.
  secrets:
    image: marline
    build: ../..
    network_mode: none
    volumes: [secrets:/data]
    entrypoint:
      - sh
      - -ec
      - |
        umask 077
        for file in cluster-secret password; do
          [ -s "$$file" ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' > "$$file"
        done

  node-1:
    <<: *node
    volumes: [data-1:/data, secrets:/secrets:ro]
  node-2:
    <<: *node
    volumes: [data-2:/data, secrets:/secrets:ro]
  node-3:
    <<: *node
    volumes: [data-3:/data, secrets:/secrets:ro]

  balancer:
    <<: *service
    command:
      - balance
      - --bind=0.0.0.0
      - --nodes=node-1:8001,node-2:8001,node-3:8001
      - --password-file=/secrets/password
    volumes: [secrets:/secrets:ro]
    ports: ["127.0.0.1:9000:9000", "127.0.0.1:9100:9100"]
    healthcheck:
      test: [CMD, marline, cli, --port=9000, --password-file=/secrets/password, --timeout=5, dbsize]
      interval: 5s

volumes:
  secrets:
  data-1:
  data-2:
  data-3:
