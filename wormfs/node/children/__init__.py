"""The processes that a node runs beside itself: the admin process and the S3 gateways."""
