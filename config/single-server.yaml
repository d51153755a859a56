# One server with six disks: any two of them may fail without loss, file data and metadata alike.
#   wormfs-node --config /etc/wormfs/single-server.yaml
#   wormfs mount /mnt/wormfs --hard --cluster 127.0.0.1:7400
name: server
disks:   # each a mounted file system; to try it on plain folders, add `mounted_disks: false`
  - /srv/wormfs/disk-1
  - /srv/wormfs/disk-2
  - /srv/wormfs/disk-3
  - /srv/wormfs/disk-4
  - /srv/wormfs/disk-5
  - /srv/wormfs/disk-6
listen: 127.0.0.1:7400
unix_socket: /run/wormfs/node.sock
grpc_listen: 127.0.0.1:7401
cluster:
  name: home
policy:
  k: 4
  m: 2
# admin: {listen: "0.0.0.0:7443"}   # the web page and the REST API
# s3: {listen: "0.0.0.0:7480"}      # the S3 gateway
