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
  - Deploy: [deploy/choosing.md, deploy/first-hour.md, deploy/one-server.md, deploy/install.md, deploy/upgrading.md, deploy/kubernetes.md,
             deploy/discovery.md, deploy/s3.md, deploy/smb-nfs.md]
  - Use: [use/commands.md, use/copying.md, use/acls.md, use/trash.md, use/snapshots.md, use/mirrors.md, use/retention.md, use/quotas.md,
          use/space.md, use/encryption.md, use/python.md, use/s3.md, use/s3-rights.md, use/notifications.md, use/restic.md, use/from-minio.md]
  - Operate: [operate/troubleshooting.md, operate/servers.md, operate/disks.md, operate/maintenance.md, operate/power-cut.md,
              operate/mounts.md, operate/access.md,
              operate/oidc.md, operate/security.md, operate/config.md, operate/placement.md, operate/fast-disks.md, monitoring/README.md,
              operate/clients.md, operate/running-out.md, operate/operations.md, operate/lost-files.md, operate/rescue.md,
              operate/disaster-drill.md]
  - Hosting: [hosting/hosting.md, hosting/credits.md, hosting/hosting-network.md]
  - Reference: [reference/commands.md, reference/settings.md, reference/python.md, reference/rest.md, reference/s3.md, reference/api.md,
                reference/durability.md, reference/posix.md, monitoring/metrics.md, reference/values.md, reference/on-disk-format.md,
                reference/performance.md, reference/glossary.md]
  - Design: [design/architecture.md, design/internals.md, design/many-servers.md, design/delegated-operations.md, design/mount.md, design/s3.md,
             design/mirrors.md, design/data-threads.md]
  - Develop: [develop/testing.md, develop/benchmarks.md, develop/releasing.md]
