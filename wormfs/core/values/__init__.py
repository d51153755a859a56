"""The one parser for each kind of value that people type: for flags, variables, YAML and REST.

docs/reference/values.md lists the forms. Each parser raises ValueError. Its text is a short clause that says
what is wrong or ambiguous, or empty if the value is nothing of the kind: the caller names the place and the
value.
"""
