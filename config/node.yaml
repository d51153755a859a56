# A WormFS node. Run it with: wormfs-node --config /etc/wormfs/node.yaml
# Every setting but `disks` may be left out; the values here are the defaults, or examples where
# there is none. Each one is also a variable (policy: {k: 4} is WORMFS_NODE_POLICY_K) and a flag
# (--set policy.k=4); flags win over variables, variables over this file.
# `wormfs-node --config FILE --check` names every mistake with its line.
# docs/reference/values.md has the forms of sizes, durations, rates, addresses and lists.
# `wormfs config set` changes alerts, oidc, and the master's schedules and rates for all nodes at once
# (docs/operate/config.md). A value in this file wins over that, even a default: copy only the lines that you need.

# The node's name in the cluster, for people. Unique. Default: the host's name.
name: node-1

# The rack or room of this server. With three zones, the cluster survives the loss of a whole one.
# zone: rack-1

# Nodes that name the same server fail together, such as virtual machines on one host. Nodes on one kernel
# are found without it, unless the whole cluster runs there.
# server: host-1

# The storage directories, one for each physical disk: a disk is the unit of failure.
# They must be empty, or disks of this cluster. `wormfs disk add` and `detach` change this list while the
# node runs. A disk that is not mounted when the node starts is used as soon as it is mounted.
disks:
  - /srv/wormfs/disk-1

# A disk has the class ssd if the kernel says that it does not rotate, else hdd. This names other classes, for a
# disk or for all disks below a folder (docs/operate/placement.md).
# disk_classes: [/srv/wormfs/disk-1=nvme]

# The node finds out which disks share a drive, such as its partitions. Where it cannot, as with virtual disks,
# this names the drives: disks of one machine with the same name count as one (docs/operate/placement.md).
# disk_drives: [/srv/wormfs/disk-1=a]

# true: only a mount point can become a new disk. So when a disk is not mounted at boot, the node does not
# write into the empty folder instead. false: plain folders work, too, to try WormFS or for one big file system.
mounted_disks: true

# The folder where the node records its disks and their cluster; it must not be on one of these disks. When
# the recorded disks are missing, the node waits for them, and does not form a new cluster. Empty: no records.
# If it lies on a faster drive than the disks, it also holds the metadata: see `metadata.fast_disks`.
# While no disk has space for the metadata's state, it is kept here (docs/operate/running-out.md).
# If this folder belongs to the user wormfs, as with the Debian package, the node runs as this user.
home: /var/lib/wormfs

# Where mounts and other nodes reach this one (our stream protocol).
listen: 127.0.0.1:7400

# What others are told to dial, when it differs from `listen` (required for 0.0.0.0).
# advertise: server-1.example:7400

# Mounts on this machine use this socket: faster than TCP.
# unix_socket: /run/wormfs/node.sock

# The public gRPC API. Left out: none.
# grpc_listen: 127.0.0.1:7401
# grpc_advertise: server-1.example:7401

# Nodes of the cluster to join. The first node has none: it forms the cluster and holds the metadata.
# join: [server-1.example:7400]

# What `wormfs token create --role node` printed there: it lets this node in, once. The line may stay.
# With the engine etcd it needs no `join`: the token is shown to the nodes beside etcd's members.
# Else, without `join`, the node finds the token's cluster on the local network (docs/deploy/discovery.md).
# join_token: worm1....

# Read when the first node forms the cluster.
cluster:
  name: wormfs
  # How long deleted files stay in the trash, up to 365 days; 0: there is no trash. `wormfs init` writes 24h.
  # `wormfs trash set` changes it later, not this file.
  trash: 0

# How file data is spread: stripes of k data and m parity chunks on k+m different disks, any m of
# which may be lost. Read when the cluster is formed; the gRPC call Cluster.SetPolicy changes it later,
# not this file: k, m and codec for what is written from then on, k * chunk_size for new files.
policy:
  k: 4
  m: 2
  chunk_size: 1MiB
  codec: auto            # auto, zfec, isal

metadata:
  # embedded: log and snapshots on m+1 of the first node's disks, fast ones included.
  # etcd: the log is in etcd, and every node with this engine keeps a replica; any of them can be
  # master. It needs no `join`. cluster-etcd.yaml is an example.
  engine: embedded

  # true, as `wormfs init` and `join` write it: the cluster chooses the engine. Its metadata moves to etcd when it
  # has three such servers, and this node runs a member whenever the master says so. Of the settings for etcd only
  # `member` (default: this node's host, port 2379), `folder` (`etcd` in `home`), `binary` and `local_leader` apply.
  automatic: false

  # Where this node keeps its log and state (docs/operate/fast-disks.md). After a change it moves them by itself.
  # auto: in `home`, or on data disks, that are clearly faster than its other data disks; else as with `none`.
  # none: on the data disks. Or a list of folders, one for each fast drive, such as [/srv/ssd]; data disks may be among them.
  fast_disks: auto

  # The rest is for etcd. Client addresses of all its members, 3 or 5 of them: half of an even number
  # of members lost stops it. A node need not run one itself: nodes may outnumber members.
  # endpoints: [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]

  # true: this node runs one of the members itself: `member`, whose data is in `folder` (not on a disk
  # of the node; a fast drive, for each commit waits for it). It talks to its peers on the next port
  # (2380). It serves the address of `member` alone, or all addresses when that is a name. The member
  # goes on when the node is killed or fails; a stop of the node (SIGTERM) ends it.
  managed: false
  # member: 10.0.0.1:2379
  # folder: /var/lib/wormfs/etcd
  # binary: /usr/bin/etcd  # default: found on PATH; not older than 3.4, and none of 3.5.0 to 3.5.2
  # While this node is master, its member hands etcd's leadership to another server: if both died together,
  # failover would take seconds longer. true: the member may lead, which saves each commit one round trip.
  # local_leader: false

  # Managed members use TLS with certificates of the cluster's own CA: there is nothing to set. These
  # files are for members that others run, or for a CA of yours. A managed member shows the
  # certificate to clients and to peers, and takes only those that ca_file signed: it must be one for servers and
  # for clients, and name (as subjectAltName) the address of `member` and the one that the server's connections
  # come from.
  # ca_file: /etc/wormfs/etcd-ca.pem
  # cert_file: /etc/wormfs/etcd.pem
  # key_file: /etc/wormfs/etcd-key.pem
  # true: members that others run talk without TLS. etcd obeys all who reach its ports then.
  # plain: false

  # Where etcd's users are on. The file holds the password alone. The user reads and writes all keys that
  # begin with wormfs/NAME/ (NAME is cluster.name): a role with `readwrite` on that prefix. Leases and status
  # need no more. `wormfs members add`, `remove`, and a member that was added and gets its vote need the
  # role root.
  # user: wormfs
  # password_file: /etc/wormfs/etcd-password

# A cluster forms its own CA, which gives each machine an identity.
security:
  # Read when the cluster is formed. false: everybody who reaches a node may do everything.
  enforce: true
  # Where this node keeps its identity, and the CA's key if it may be master. Not on a disk of the node.
  # Default: the folder `security` in `home`.
  # folder: /var/lib/wormfs/security

# A port for Prometheus, with /metrics (docs/monitoring/README.md). Without `listen` there is none.
metrics:
  # listen: 127.0.0.1:7490
  # An address that other machines reach needs HTTPS and a token, which Prometheus sends as a bearer token ...
  # cert_file: /etc/wormfs/metrics.pem
  # key_file: /etc/wormfs/metrics-key.pem
  # token_file: /etc/wormfs/metrics-token
  # ... or `true` here: then everybody who reaches the port may read the metrics.
  public: false

# Who is told when something is wrong. Give all nodes the same settings: each message is sent only once.
# `wormfs alerts test` tries the receivers.
alerts:
  email:
    # to: [anna@example.org]
    # sender: wormfs@example.org     # default: wormfs@HOSTNAME
    server: localhost:25
    security: auto       # starttls, tls or plain. auto: tls for port 465, plain on this machine, else starttls
    # ca_file: /etc/wormfs/mail-ca.pem   # default: the CAs that the system trusts
    # user: wormfs
    # password_file: /etc/wormfs/mail-password
    # Or the password itself, as `wormfs config set` takes it.
    # password: secret
  # URLs that get a POST with JSON. Keep this file for root only if a URL is secret.
  # webhook: [https://chat.example.org/hooks/KEY]
  # A program with its arguments. It gets the same JSON on its standard input.
  # command: /usr/local/bin/page-admin --loud
  # Alerts that are listed, but not sent. docs/monitoring/README.md has their names.
  # mute: [SpaceRunsOut]
  interval: 5s           # between two looks for problems
  after: 30s             # a problem lasts so long before its alert fires, and is gone so long before it ends
  repeat: 1d             # reminders of an alert that still fires; 0: none
  free_percent: 10       # SpaceLow: less of the disks is free; 0: never
  full_within: 7d        # SpaceRunsOut: the disks are full sooner; 0: never
  backup_age: 8d         # BackupOld: the last backup of the metadata is older; 0: never

log:
  level: info            # debug, info, warning, error
  json: false            # true: a JSON object a line

# The web page and the REST API (docs/reference/rest.md). A process of its own serves both over HTTPS. Turn them on for
# two servers or more: then the page is there when one server is down.
admin:
  # host:port. Without it there is no page.
  # listen: 0.0.0.0:7443
  # More host names and IP addresses that browsers use for this server. The cluster's CA certifies them.
  # names: [wormfs.example.org]
  # Or a certificate of your own, with its chain, and its key; PEM. New files count within ten seconds.
  # cert_file: /etc/letsencrypt/live/wormfs.example.org/fullchain.pem
  # key_file: /etc/letsencrypt/live/wormfs.example.org/privkey.pem
  # true: /metrics answers without an API key.
  public_metrics: false
  # false: the node does not start the process; you run `python -m wormfs.web --config node.yaml` yourself.
  start: true

# Logins to the page and REST by OpenID Connect (docs/operate/oidc.md). Give all servers the same settings.
oidc:
  # The provider's URL, exactly as its tokens name it. Without it there are only local users.
  # issuer: https://login.example.org/realms/staff
  # The client that you registered there. A public client has no secret.
  # client_id: wormfs
  # client_secret_file: /etc/wormfs/oidc-secret
  # Or the secret itself, as `wormfs config set` takes it.
  # client_secret: secret
  # The CA of the provider's certificate, PEM. Default: the CAs of this machine.
  # ca_file: /etc/wormfs/company-ca.pem
  # REST takes access tokens that were issued for this audience, which may be the client_id. Without it REST takes none.
  # audience: https://wormfs.example.org
  # What the members of each group get: role, shares, read_only_shares, managed_shares, create_buckets, owner,
  # all_files_as. Nobody else gets in.
  # groups: {storage-admins: {role: admin, all_files_as: "0:0"}, design: {shares: [design]}}
  # The page's button says "Log in with" and this.
  label: your company account
  # What a login asks for. offline_access gives the refresh token with which the master checks users later.
  # Keycloak, Entra ID and Google are not asked for those of these that they would refuse. Google and Dex also get email.
  scopes: [openid, profile, groups, offline_access]
  # consent, login, select_account or "". The standard grants offline_access only with consent. Entra ID never gets consent.
  prompt: consent
  # The claims with a new user's name, and with the groups. Write a nested one as realm_access.roles.
  # groups_claim may be a list, such as [groups, roles].
  name_claim: preferred_username
  groups_claim: groups
  # How often the master asks the provider about each user.
  recheck: 5m
  # A user whom the provider has not confirmed for so long is suspended.
  suspend_after: 24h

# The S3 gateway (docs/deploy/s3.md): a bucket is a share, and an object is a file. Any number of servers may serve it.
s3:
  # host:port. Without it there is no gateway.
  # listen: 0.0.0.0:7480
  # How many processes serve. 0: one for each core that the node may use, 16 at most.
  processes: 0
  # true: HTTPS. false: plain HTTP, for example behind a proxy. Default: HTTPS, except on a loopback address.
  # tls: true
  # More host names and IP addresses that clients use for this server. The cluster's CA certifies them.
  # names: [server-1.example.org]
  # With these, BUCKET.s3.example.org names a bucket, too. The certificate covers each domain and *.domain.
  # domains: [s3.example.org]
  # Or a certificate of your own, with its chain, and its key; PEM. New files count within ten seconds.
  # cert_file: /etc/letsencrypt/live/s3.example.org/fullchain.pem
  # key_file: /etc/letsencrypt/live/s3.example.org/privkey.pem
  # Web pages that may use buckets without CORS rules of their own; "*": all. Give all servers the same list.
  # cors_origins: [https://app.example.org, "https://*.example.org"]
  # The region that the gateway reports to clients.
  region: us-east-1
  # The length of a day in lifecycle rules, while this node is master. Shorten it only to try rules out.
  lifecycle_day: 1d
  # Receivers of bucket notifications (docs/use/notifications.md), by name. The master sends, so give all servers the same,
  # or use `wormfs config set`. Each has a url, and may have a token or a token_file, and a ca_file.
  # webhooks: {primary: {url: "https://app.example.org/events", token_file: /etc/wormfs/primary.token}}
  # A file that is written outside S3 is announced when it has had no write for so long.
  notify_after: 5s

# The reverse proxies in front of S3 and the web page: addresses or networks. From them, X-Forwarded-For and
# X-Forwarded-Proto count for bucket policies, the limits for logins, and the audit trail (docs/operate/security.md).
# trusted_proxies: [10.0.0.5, 10.1.0.0/16]

# Who logged in, who was refused, who changed the cluster: `wormfs audit` shows it.
audit:
  # Where this node keeps its part. Default: `audit-NAME` in the folder `home`. Without `home` nothing is kept.
  # folder: /var/log/wormfs-audit
  # The oldest records are removed when the folder is larger than this.
  keep: 256MiB
  # The same for who changed which files, on nodes with the metadata: `changes` in that folder. A change takes
  # about 12 bytes if names are much alike; one by S3 also keeps its key and ETag. 0: none are kept, and there are
  # no bucket notifications.
  keep_changes: 1GiB
  # A syslog server that gets each record, too: host:port (TCP), or the socket of this machine's own syslog.
  # send_to: unix:/dev/log

# Finds disks that are about to fail, and takes them out: docs/operate/disks.md.
disk_health:
  # So often the master asks all nodes about their disks. 0: this node neither watches nor judges disks.
  every: 10s
  # Read on the master. false: a failing disk is only reported, and not drained.
  take_out: true
  # The command that reads SMART, if it is installed. It must run as root. "": SMART is not read.
  smartctl: smartctl
  smart_every: 1h

# Servers of many owners: docs/hosting/hosting.md. The same on every node that may be master; hosted nodes need none of it.
hosting:
  # true: hosted nodes get chunks of encrypted shares, prove that they keep them, and earn credits.
  enabled: false
  # With `enabled`: announce this server on the local network, so that a token is enough to join (docs/deploy/discovery.md).
  announce: true
  # The length of an hour for credits and reputation. Only tests and demos shorten it.
  hour: 1h
  # Who sells storage credits (docs/hosting/credits.md). `mock` takes no money: every user can make credits out of nothing.
  payment_provider: none
  # So often the master asks for a proof of each stripe on hosted disks.
  prove_every: 4h
  # In each such round the master reads about so many bytes of hosted chunks, drawn at random, and checks hashes of
  # all their bytes. Of the other chunks it checks samples.
  read_per_round: 4GiB
  # The length of a proof's chain of hashes. Each link reads 4 KiB at a place that the link before names.
  proof_links: 64
  # Read on each trusted node, which is a relay for hosted nodes behind routers (docs/hosting/hosting-network.md).
  # It carries so many links at once, at most; and no more than a quarter of its limit of open files.
  relay_links: 2048
  # Bytes that it copies each second for all links together, at most; 0: as many as it can.
  relay_rate: 0
  # Unauthenticated clients make their own accounts, on the page or with a program (docs/reference/rest.md). Set `enabled` and this section
  # on the servers with `admin.listen`, too.
  registration:
    # nobody, invited (who knows the code in `invitation_file`), or everybody who reaches the page.
    allow: nobody
    # One line of 16 characters or more, as from `openssl rand -hex 16`. Another code counts at once.
    # invitation_file: /etc/wormfs/invitation
    # Each new user gets an encrypted share in this directory of the cluster, with this quota; 0: no limit.
    folder: /users
    quota: 10GiB
    quota_files: 100000
    # So many users may register from one address within a day.
    per_address: 5
    # Nobody can register while the cluster has so many users.
    users_max: 1000

# What follows but for `drain` counts on the master: the same on every node that may become it.
# How long a mount may trust its caches without word from the master; also how long operations can
# pause after a mount or the master died.
lease: 6s
# Memory for the most used pages of the metadata. 0: 1/256 of the memory that the node may use, from 16MiB
# to 1GiB.
metadata_cache: 0
# A node silent for so long is offline: nothing new is written to it.
silent_after: 3s
# SIGTERM: how long requests under way, and commits of what gRPC clients wrote, may take to end.
drain: 10s
# Read on the master. A disk offline for so long is marked out: what it held is rebuilt on others.
repair_after: 5m
# File bytes that repair rebuilds each second, at most; 0: as many as it can.
repair_rate: 256MiB/s
# Read on the master. So often a deep scrub starts by itself, and reads every chunk; 0: never.
scrub_every: 30d
# Threads that read, check, encrypt and decrypt chunks on their way to and from clients; 0: the node's main thread
# does it. At most one is started for each core.
# data_threads: 16
# Read on the master. A range of a file that has not changed for so long is rewritten if it wastes space or has many pieces.
compact_after: 10m
# Read on the master. Small files that have not changed for so long are packed into shared stripes; 0s: never.
# In an upgraded cluster it may wait for `wormfs upgrade finalize`.
pack_after: 30d
# Read on the master. Inline data (small writes, which lie in the metadata) is drained into packs after this shorter time, once
# it adds up to 256 KiB. 0s, here or in `pack_after`: it is not drained, and has no bound.
pack_inline_after: 5m
# Read on the master. The bound on the cluster's inline data that waits for the drain. From a quarter of this on it is drained
# at once; at the bound, writers are slowed down. At least 1MiB.
inline_buffer: 64MiB
# Read on the master. When a file with `dedup: on` has not changed for so long, its stripes are compared with others.
dedup_after: 10m
# Read on the master. After `wormfs metadata backup`, the chunks that this backup needs are kept for so long, or until the next
# backup, although their files are removed or written anew. A disk with less than 1/8 or 1 GiB free keeps none. 0s: none are kept.
backup_keep: 2d
# Read on the master. The trash gives way when writers need disks that have less than so many percent free, or 128 MiB. 0 to 12.
trash_free_percent: 12
# Read on the master. So often it adds the newest changes to the catalog: the copy of the metadata on the data disks, from
# which `wormfs rescue` takes names and small files. 0: no catalog is written; one that exists stays, and grows old.
catalog_every: 5s
