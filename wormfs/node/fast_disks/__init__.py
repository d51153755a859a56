"""Where a node keeps its metadata: on its fast disks, if it has some beside slower data disks."""
