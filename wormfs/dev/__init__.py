"""A whole cluster on this machine, for trying, tests and demos."""
