"""A property test of cost: seeded patterns of access, whose bytes on links and disks are counted."""
