"""Where a file's bytes lie: stripes, overlays, inline data and holes."""
