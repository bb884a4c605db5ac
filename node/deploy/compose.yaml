# Three Rollcall nodes on one machine, for trials: `docker compose up --wait`.
#
# The nodes have no TLS and no access rules, so their ports are published only on loopback. The
# console is at http://127.0.0.1:7400/, and devices connect to ports 7401, 7411 and 7421.
name: rollcall

x-node: &node
  image: localhost/rollcall
  command: [serve, --insecure]
  environment:
    ROLLCALL_JOIN: n1:7402,n2:7402,n3:7402
    ROLLCALL_BOOTSTRAP_EXPECT: "3"
  healthcheck:
    test: [CMD, /usr/local/bin/rollcall, health]
    interval: 5s
    start_period: 30s
  # Covers `drain_grace` (30 s by default), accepted calls (5 min) and 15 s for the shutdown itself.
  stop_grace_period: 345s
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]

# A node takes its name and its advertised addresses from its host name.
services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401", "127.0.0.1:7403:7403"]
    volumes: ["n1:/var/lib/rollcall"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401", "127.0.0.1:7413:7403"]
    volumes: ["n2:/var/lib/rollcall"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401", "127.0.0.1:7423:7403"]
    volumes: ["n3:/var/lib/rollcall"]

volumes:
  n1:
  n2:
  n3:
