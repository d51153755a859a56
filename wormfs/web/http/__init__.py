"""HTTPS: certificate, connections, and the checks and errors that all routes share."""
