# Three nodes on this machine; any one of them may stop. In this folder:
#   docker compose up --detach --wait
#   docker compose exec node-1 wormfs user add admin --role admin --user 0:0
# Then open https://localhost:7443. docs/deploy/install.md has more.
name: wormfs

x-node: &node
  image: &image wormfs:0.7.0
  pull_policy: never
  environment:
    WORMFS_SERVERS: node-1,node-2,node-3
    WORMFS_NODE_POLICY_K: "2"
    WORMFS_NODE_POLICY_M: "1"
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  tmpfs: [/run, /tmp]
  security_opt: [no-new-privileges]
  # Root gives new volumes to the user wormfs. The node then runs as this user.
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_OVERRIDE, KILL, NET_BIND_SERVICE, SETGID, SETUID]
  healthcheck:
    test: wormfs node ready "$$(hostname)"
    interval: 20s
    timeout: 20s
    start_period: 5m

services:
  node-1:
    <<: *node
    build:
      context: ..
      dockerfile: packaging/container/Dockerfile
    hostname: node-1
    volumes: ["home-1:/var/lib/wormfs", "disk-1:/disks/1"]
    ports: ["127.0.0.1:7443:7443"]
  node-2:
    <<: *node
    hostname: node-2
    volumes: ["home-2:/var/lib/wormfs", "disk-2:/disks/1"]
    ports: ["127.0.0.1:7444:7443"]
  node-3:
    <<: *node
    hostname: node-3
    volumes: ["home-3:/var/lib/wormfs", "disk-3:/disks/1"]
    ports: ["127.0.0.1:7445:7443"]

  # Shows the files at /mnt/wormfs-compose/wormfs on this machine. Only the first start needs a token:
  #   sudo mkdir -p /mnt/wormfs-compose
  #   WORMFS_JOIN_TOKEN=$(docker compose exec -T node-1 wormfs token create) docker compose up --detach --wait mount
  mount:
    profiles: [mount]
    image: *image
    pull_policy: never
    command: [mount, --hard]
    hostname: mount
    depends_on: [node-1, node-2, node-3]  # so the mount stops first, and can save what was written
    environment:
      WORMFS_CLUSTER: node-1:7400,node-2:7400,node-3:7400
      WORMFS_JOIN_TOKEN: ${WORMFS_JOIN_TOKEN:-}
    restart: unless-stopped
    stop_grace_period: 90s
    devices: [/dev/fuse]
    pid: host  # with SYS_PTRACE: the mount reads the groups, signals and lock calls of programs from /proc
    cap_add: [SYS_ADMIN, SYS_PTRACE]
    security_opt: [apparmor=unconfined]
    volumes: ["home-mount:/var/lib/wormfs", "/mnt/wormfs-compose:/mnt:rshared"]
    healthcheck:
      test: mountpoint -q /mnt/wormfs
      interval: 5s
      start_period: 2m

volumes: {home-1: {}, home-2: {}, home-3: {}, disk-1: {}, disk-2: {}, disk-3: {}, home-mount: {}}
