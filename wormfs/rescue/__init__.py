"""`wormfs rescue`: files from the disks of a cluster that has lost its metadata (docs/operate/rescue.md)."""
