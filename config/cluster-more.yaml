# Every further server of the cluster: the same file but for its name and addresses.
# It waits for the first server for as long as it takes. Its first start needs `--join TOKEN`, with a token of
# `wormfs token create --role node` from there.
name: server-2
disks:   # each a mounted file system; to try it on plain folders, add `mounted_disks: false`
  - /srv/wormfs/disk-1
  - /srv/wormfs/disk-2
listen: 10.0.0.2:7400
unix_socket: /run/wormfs/node.sock
grpc_listen: 10.0.0.2:7401
join:
  - 10.0.0.1:7400
# admin: {listen: "0.0.0.0:7443"}   # the web page and the REST API
# s3: {listen: "0.0.0.0:7480"}      # the S3 gateway
