"""Rules for S3: a bucket is a share, and an object is a file (docs/design/s3.md)."""
