"""The handlers of S3's calls. `routes.py` lists them."""
