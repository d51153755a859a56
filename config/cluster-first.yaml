# The first server of a cluster: it forms the cluster and holds the metadata, on m+1 = 3 of its
# disks. The metadata lives and dies with this server: give it good disks, and backups.
name: server-1
disks:   # each a mounted file system; to try it on plain folders, add `mounted_disks: false`
  - /srv/wormfs/disk-1
  - /srv/wormfs/disk-2
  - /srv/wormfs/disk-3
listen: 10.0.0.1:7400
unix_socket: /run/wormfs/node.sock
grpc_listen: 10.0.0.1:7401
cluster:
  name: office
policy:
  k: 4
  m: 2
# admin: {listen: "0.0.0.0:7443"}   # the web page and the REST API
# s3: {listen: "0.0.0.0:7480"}      # the S3 gateway
