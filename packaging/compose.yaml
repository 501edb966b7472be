# Three dynafast nodes on one machine, to try a cluster:
#     docker compose --file packaging/compose.yaml run --rm init    # once: creates the cluster
#     docker compose --file packaging/compose.yaml up --detach --wait
# Clients on a Linux host connect to the addresses below.

name: dynafast

x-node: &node
  build:
    context: ..
    dockerfile: packaging/Containerfile
  init: true # else a node that is told to stop while it starts would not listen
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, dynafast, status]
    start_period: 60s
    start_interval: 1s

# --trusted-network: whoever can connect to a node may use it. Only this machine reaches the network of these nodes.
# DYNAFAST_HOST lets each container count as a machine. That is for a trial only, since they share one disk.
# Every node has --join, so none creates a second cluster if it finds its volume empty.
# DYNAFAST_AT is the node that `dynafast status` asks in a container. A removed node idles, so it is not restarted.
services:
  init:
    <<: *node
    profiles: [init] # never started by `up`
    restart: "no"
    command: [init, --name, n1, --listen, "172.30.74.11:7411", --trusted-network,
              --join, "172.30.74.12:7411", --join, "172.30.74.13:7411"]
    networks: [nodes]
    volumes: ["n1:/data"]
  n1:
    <<: *node
    command: [serve, --name, n1, --listen, "172.30.74.11:7411", --trusted-network,
              --join, "172.30.74.12:7411", --join, "172.30.74.13:7411"]
    environment: { DYNAFAST_AT: "172.30.74.11:7411", DYNAFAST_HOST: n1, DYNAFAST_IF_REMOVED: idle }
    networks: { nodes: { ipv4_address: 172.30.74.11 } }
    volumes: ["n1:/data"]
  n2:
    <<: *node
    command: [serve, --name, n2, --listen, "172.30.74.12:7411", --trusted-network,
              --join, "172.30.74.11:7411", --join, "172.30.74.13:7411"]
    environment: { DYNAFAST_AT: "172.30.74.12:7411", DYNAFAST_HOST: n2, DYNAFAST_IF_REMOVED: idle }
    networks: { nodes: { ipv4_address: 172.30.74.12 } }
    volumes: ["n2:/data"]
  n3:
    <<: *node
    command: [serve, --name, n3, --listen, "172.30.74.13:7411", --trusted-network,
              --join, "172.30.74.11:7411", --join, "172.30.74.12:7411"]
    environment: { DYNAFAST_AT: "172.30.74.13:7411", DYNAFAST_HOST: n3, DYNAFAST_IF_REMOVED: idle }
    networks: { nodes: { ipv4_address: 172.30.74.13 } }
    volumes: ["n3:/data"]

# Clients learn the nodes' addresses from the cluster, so the host and all nodes must know them by the same ones.
networks:
  nodes:
    ipam:
      config: [{ subnet: 172.30.74.0/24 }]

volumes:
  n1:
  n2:
  n3:
