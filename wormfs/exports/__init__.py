"""Configurations for Samba and NFS-Ganesha over a mount (docs/deploy/smb-nfs.md)."""
