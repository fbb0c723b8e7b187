# Three nodes on a private network:
#   docker compose --file deploy/docker/compose.yaml up --build --wait
#   docker compose --file deploy/docker/compose.yaml exec node-1 waltz status
# Only that network protects them: hence --insecure. See deploy/README.md for TLS.
name: waltz

x-node: &node
  image: waltz
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  networks:
    - inside
  restart: unless-stopped
  stop_grace_period: 30s

services:
  # This node creates the cluster, which the others join. Docker starts no container without its volume.
  node-1:
    <<: *node
    command: ["serve", "--node", "1", "--listen", "0.0.0.0:7400", "--advertise", "node-1:7400",
              "--data", "/var/lib/waltz", "--partitions", "6", "--replicas", "3", "--init",
              "--insecure"]
    volumes:
      - node-1:/var/lib/waltz

  node-2:
    <<: *node
    command: ["serve", "--node", "2", "--listen", "0.0.0.0:7400", "--advertise", "node-2:7400",
              "--data", "/var/lib/waltz", "--coordinator", "node-1:7400,node-2:7400,node-3:7400",
              "--insecure"]
    volumes:
      - node-2:/var/lib/waltz

  node-3:
    <<: *node
    command: ["serve", "--node", "3", "--listen", "0.0.0.0:7400", "--advertise", "node-3:7400",
              "--data", "/var/lib/waltz", "--coordinator", "node-1:7400,node-2:7400,node-3:7400",
              "--insecure"]
    volumes:
      - node-3:/var/lib/waltz

networks:
  inside:

volumes:
  node-1:
  node-2:
  node-3:
