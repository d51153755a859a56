"""What the master does with the metadata: it decides, logs and applies every change."""
