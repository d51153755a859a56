# A hosted node (docs/hosting/hosting.md): it keeps encrypted chunks for the cluster of somebody else.
disks:   # each a mounted file system; to try it on plain folders, add `mounted_disks: false`
  - /srv/wormfs/disk-1
listen: 0.0.0.0:7400   # if no router lets callers in, the node is reached through the servers
join:
  - server-1.example:7400
# The administrator of the cluster makes the token: `wormfs token create --role host --owner USER`.
join_token: TOKEN
