# One of three servers whose metadata is kept by etcd: any one of them may die, and the cluster goes on.
# The other servers' files are the same but for what names the server: `name`, the addresses it listens
# on, and `member`. Each server runs its etcd member itself; only the program etcd must be there.
# Further servers: the same without `managed`, `member` and `folder`. `wormfs init` and `wormfs join`
# need no such file; docs/operate/operations.md has the steps for this one.
name: server-1
disks:   # each a mounted file system; to try it on plain folders, add `mounted_disks: false`
  - /srv/wormfs/disk-1
  - /srv/wormfs/disk-2
listen: 10.0.0.1:7400
unix_socket: /run/wormfs/node.sock
grpc_listen: 10.0.0.1:7401
cluster:
  name: office
policy:
  k: 4
  m: 2
metadata:
  engine: etcd
  endpoints: [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]   # the same on every server
  managed: true
  member: 10.0.0.1:2379
  folder: /var/lib/wormfs/etcd
# admin: {listen: "0.0.0.0:7443"}   # the web page and the REST API
# s3: {listen: "0.0.0.0:7480"}      # the S3 gateway
