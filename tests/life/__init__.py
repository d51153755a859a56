"""`make test-life`: one cluster through the events of ten years, on machines with systemd."""
