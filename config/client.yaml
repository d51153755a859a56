# Where `wormfs mount` and the other commands find the cluster: ~/.config/wormfs/client.yaml, or
# /etc/wormfs/client.yaml for everyone, or any file with --config. The --cluster flag and the
# WORMFS_CLUSTER variable win over the default files. docs/reference/values.md has the forms of values.

# Any nodes of the cluster; one that answers is enough.
cluster:
  - 10.0.0.1:7400
  - 10.0.0.2:7400

# This machine's identity, which `wormfs mount --join TOKEN` puts there. Default: /etc/wormfs/identity for root,
# ~/.config/wormfs/identity for others.
# identity: /etc/wormfs/identity

# The share that mounts show as their root, if this machine may use several, or all files.
# share: photos

# A port where a mount serves /metrics for Prometheus; `wormfs mount --metrics HOST:PORT` gives each mount its own.
# The keys are those of `metrics:` in node.yaml: listen, cert_file, key_file, token_file, public.
# metrics:
#   listen: 127.0.0.1:7491

# Every option may be left out; the values are the defaults.
options:
  hard: false            # true: calls of mounts wait for the cluster without limit, and the next two do not apply
  deadline: 30s          # an operation that had no answer by then fails with an error
  no_master: 5s          # after so long with too few servers up, operations fail at once; flushing data goes on
  cache: 64MiB           # file data kept for reading
  dirty: 64MiB           # limit for written data that is not flushed yet; writers wait at it, flushing starts at 3/4
  write_back: 2s         # written data is flushed after this time, even while the file is open
  packs: true            # small new files, up to 2 MiB, may share stripes; needs delegated_operations and overlays
  overlays: true         # writes to parts of stripes are stored as patches; false keeps the way back to 0.3.0 open
  overlay_min: 512KiB    # fewer scattered bytes than this are stored in the metadata
  readahead_stripes: 8   # how far a sequential read looks ahead at most
  hedge: 300ms           # a chunk that takes longer, and twice as long as the others, is rebuilt from them
  speculative_replies: true    # false: with the engine etcd each change waits until most servers have it, not only fsync
  delegated_operations: true      # false: each change waits for the master, also in directories that only this mount uses
  straggler: 2s          # how long a write waits for its slowest disks before it goes elsewhere
  server_parity: auto    # a server makes the parity while this machine's link is the limit; or always, or never
  holders: true          # false: small closed files also go to the master, and survive the death of the mount and another node
  # zone: ""             # reads prefer copies in this zone, such as rack-1; empty: that of a node on this machine
  # Seldom changed:
  # request_reader: true   # false: pyfuse3 handles all requests that it supports; slower
  # local_reads: true      # false: all reads ask the node, also for disks of this machine
  # data_threads: 16       # threads that send and receive chunks, at most one for each core; 0: none
  # chunk_read: 4s         # a chunk counts as missing for this read when no bytes have come for so long
  # chunk_write: 8s        # a stripe goes to other disks when a chunk has not moved for so long
  # connect: 2s            # how long a node may take to answer a new connection
  # suspect: 5s            # a node that failed is asked last for so long
  # block_cache: 16MiB     # blocks of 16 KiB kept for small random reads
  # pack_cache: 128MiB     # whole packs, while programs read many of their files; freed after a minute without reads
  # ahead: 16MiB           # directory entries and small files that are fetched before they are asked for
  # access_times: true     # false: reading a file does not change its access time (like mount's noatime)
  # stores_in_flight: 12   # most stripes encoded and sent at one time; writers wait beyond it
