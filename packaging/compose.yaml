# Three nodes for development, without TLS or logins. See docs/install.md#docker-compose.
#
#   from the host:          127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
#   from other containers:  balsa1:7400,balsa2:7410,balsa3:7420
#
# The published ports lead to the listener `host`, which advertises the first set of addresses.
name: balsa

x-node: &node
  image: ${BALSA_IMAGE:-localhost/balsa:0.7.0}
  pull_policy: never
  command: [start, --config, /etc/balsa.toml]
  restart: unless-stopped
  cap_drop: [ALL]
  healthcheck:
    # This read needs a majority.
    test: [CMD, balsa, topic, list, --timeout, 3s]
    interval: 5s
    timeout: 5s
    start_period: 60s

services:
  balsa1:
    <<: *node
    environment: {BALSA_SERVERS: "127.0.0.1:7400"}
    ports: ["127.0.0.1:7400:7402"]
    configs: [{source: node1, target: /etc/balsa.toml}]
    volumes: ["data1:/var/lib/balsa"]
  balsa2:
    <<: *node
    environment: {BALSA_SERVERS: "127.0.0.1:7410"}
    ports: ["127.0.0.1:7410:7402"]
    configs: [{source: node2, target: /etc/balsa.toml}]
    volumes: ["data2:/var/lib/balsa"]
  balsa3:
    <<: *node
    environment: {BALSA_SERVERS: "127.0.0.1:7420"}
    ports: ["127.0.0.1:7420:7402"]
    configs: [{source: node3, target: /etc/balsa.toml}]
    volumes: ["data3:/var/lib/balsa"]

volumes:
  data1:
  data2:
  data3:

configs:
  node1:
    content: |
      node_id = 1
      data_dir = "/var/lib/balsa/data"
      create_topics = true
      insecure_beyond_loopback = true
      listen = {client = "0.0.0.0:7400", peer = "0.0.0.0:7401"}
      listeners.host = {listen = "0.0.0.0:7402", advertise = "127.0.0.1:7400"}
      nodes = [
        {id = 1, client = "balsa1:7400", peer = "balsa1:7401"},
        {id = 2, client = "balsa2:7410", peer = "balsa2:7401"},
        {id = 3, client = "balsa3:7420", peer = "balsa3:7401"},
      ]
  node2:
    content: |
      node_id = 2
      data_dir = "/var/lib/balsa/data"
      create_topics = true
      insecure_beyond_loopback = true
      listen = {client = "0.0.0.0:7410", peer = "0.0.0.0:7401"}
      listeners.host = {listen = "0.0.0.0:7402", advertise = "127.0.0.1:7410"}
      nodes = [
        {id = 1, client = "balsa1:7400", peer = "balsa1:7401"},
        {id = 2, client = "balsa2:7410", peer = "balsa2:7401"},
        {id = 3, client = "balsa3:7420", peer = "balsa3:7401"},
      ]
  node3:
    content: |
      node_id = 3
      data_dir = "/var/lib/balsa/data"
      create_topics = true
      insecure_beyond_loopback = true
      listen = {client = "0.0.0.0:7420", peer = "0.0.0.0:7401"}
      listeners.host = {listen = "0.0.0.0:7402", advertise = "127.0.0.1:7420"}
      nodes = [
        {id = 1, client = "balsa1:7400", peer = "balsa1:7401"},
        {id = 2, client = "balsa2:7410", peer = "balsa2:7401"},
        {id = 3, client = "balsa3:7420", peer = "balsa3:7401"},
      ]
