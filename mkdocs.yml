site_name: WormFS
site_dir: build/site
strict: true
use_directory_urls: false
theme:
  name: readthedocs
  highlightjs: false  # it would load scripts from another host
hooks:
  - scripts/make_reference.py
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - index.md
  - Deploy: [deploy/first-hour.md, deploy/one-server.md, deploy/install.md, deploy/kubernetes.md, deploy/discovery.md, deploy/s3.md, deploy/smb-nfs.md]
  - Use: [use/commands.md, use/s3.md, use/s3-rights.md, use/notifications.md,
          use/python.md, use/copying.md, use/acls.md, use/trash.md, use/snapshots.md, use/retention.md, use/quotas.md, use/space.md, use/dedup.md,
          use/encryption.md, use/restic.md, use/from-minio.md]
  - Operate: [operate/servers.md, operate/operations.md, operate/config.md, operate/maintenance.md, operate/troubleshooting.md, monitoring/README.md, operate/placement.md, operate/zones.md, operate/classes.md, operate/planning.md, operate/fast-disks.md, operate/moving-disks.md, operate/disks.md, operate/clients.md, operate/hard-mounts.md, operate/mount-upgrades.md, operate/running-out.md,
              operate/security.md, operate/oidc.md, operate/lost-files.md, operate/rescue.md]
  - Hosting: [hosting/hosting.md, hosting/credits.md, hosting/hosting-network.md]
  - Reference: [reference/commands.md, reference/settings.md, reference/python.md, reference/rest.md, reference/s3.md, reference/api.md,
                reference/durability.md, reference/posix.md, monitoring/metrics.md, reference/values.md,
                reference/on-disk-format.md, reference/performance.md, reference/scale.md, reference/healing.md,
                reference/metadata-damage.md,
                reference/glossary.md]
  - Design: [design/architecture.md, design/internals.md, design/many-servers.md, design/membership.md, design/delegated-operations.md, design/mount.md, design/s3.md,
             design/mount-journal.md, design/measured-choices.md]
  - Develop: [develop/testing.md, develop/storm.md, develop/benchmarks.md, develop/releasing.md]
