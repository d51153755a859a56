"""A node's identity, the cluster's CA, and how other machines get identities."""
