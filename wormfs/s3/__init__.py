"""The S3 gateway: serves shares as buckets, and files as objects."""
